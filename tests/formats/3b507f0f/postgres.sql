SELECT pg_catalog.set_config('search_path', '', false);
CREATE TABLE public.otpy_cron_entry (
    name text NOT NULL,
    given text NOT NULL,
    schedule text NOT NULL,
    last bigint NOT NULL,
    paused integer NOT NULL,
    change bigint NOT NULL
);
CREATE TABLE public.otpy_cron_node (
    holder text NOT NULL,
    alive_until bigint NOT NULL,
    start bigint
);
CREATE TABLE public.otpy_cron_number (
    name text NOT NULL,
    value bigint NOT NULL
);
CREATE TABLE public.otpy_cron_slot (
    name text NOT NULL,
    slot text NOT NULL,
    at bigint,
    state text NOT NULL,
    attempt integer NOT NULL,
    kept integer NOT NULL,
    holder text,
    until bigint,
    started bigint,
    finished bigint,
    reason text
);
CREATE SEQUENCE public.otpy_election_tokens
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;
CREATE TABLE public.otpy_elections (
    name text NOT NULL,
    candidate text NOT NULL,
    token bigint NOT NULL,
    until timestamp with time zone NOT NULL
);
COMMENT ON TABLE public.otpy_elections IS 'otpy elections 1';
INSERT INTO public.otpy_cron_entry VALUES ('@crontab 45150169822073019', '{"@job other": "", "checkpoint": "0 0 29 2 * | UTC | either", "later": "0 0 29 2 * | UTC | either", "log": "0 0 29 2 * | UTC | either", "snapshot": "0 0 29 2 * | UTC | either"}', '{}', 1798375437598261, 0, 0);
INSERT INTO public.otpy_cron_entry VALUES ('snapshot', '0 0 29 2 * | UTC | either', '0 0 29 2 * | UTC | either', 1798375437625499, 0, 1);
INSERT INTO public.otpy_cron_entry VALUES ('checkpoint', '0 0 29 2 * | UTC | either', '0 0 29 2 * | UTC | either', 1798375437625499, 0, 1);
INSERT INTO public.otpy_cron_entry VALUES ('later', '0 0 29 2 * | UTC | either', '0 0 29 2 * | UTC | either', 1798375437625499, 0, 1);
INSERT INTO public.otpy_cron_entry VALUES ('log', '0 0 29 2 * | UTC | either', '30 9 29 2 * | Europe/Berlin | either', 1798375437825220, 1, 3);
INSERT INTO public.otpy_cron_entry VALUES ('@stored log/due', '{"format":"otpy stored entry 1","expression":"@at 2020-01-01T00:00:00Z","options":{},"args":[7,{"bytes":"eA=="},{"date":"2026-01-05"},{"dict":[[1,{"tuple":[{"Decimal":"9.90"}]}]]}],"kwargs":{"text":"\u00fc"},"added":1798375438}', 'remind', 1577836799000000, 0, -3744886028248015104);
INSERT INTO public.otpy_cron_entry VALUES ('@stored log/interval', '{"format":"otpy stored entry 1","expression":"@every 30d from 2100-01-01T00:00:00Z","options":{},"args":[7,{"bytes":"eA=="},{"date":"2026-01-05"},{"dict":[[1,{"tuple":[{"Decimal":"9.90"}]}]]}],"kwargs":{"text":"\u00fc"},"added":1798375438}', 'remind', 1798375438167043, 0, -3744886030772623104);
INSERT INTO public.otpy_cron_entry VALUES ('@stored log/paused', '{"format":"otpy stored entry 1","expression":"0 9 * * *","options":{"zone":"Asia/Tokyo"},"args":[7,{"bytes":"eA=="},{"date":"2026-01-05"},{"dict":[[1,{"tuple":[{"Decimal":"9.90"}]}]]}],"kwargs":{"text":"\u00fc"},"added":1798375438}', 'remind', 1798375438191608, 1, -551554189326);
INSERT INTO public.otpy_cron_entry VALUES ('@stored log/removed', '{"format":"otpy stored entry 1","expression":"@reboot","options":{},"args":[],"kwargs":{},"added":0}', 'remind', 1798375438223908, 0, -276676282382);
INSERT INTO public.otpy_cron_node VALUES ('a@127.0.0.1/1a2b7876e6d.14fbfe79/7', 1798375452649493, 1);
INSERT INTO public.otpy_cron_number VALUES ('id', 3897768273663695968);
INSERT INTO public.otpy_cron_number VALUES ('format', 1);
INSERT INTO public.otpy_cron_number VALUES ('node a@127.0.0.1/1a2b7876e6d.14fbfe79/7', 45150169822073019);
INSERT INTO public.otpy_cron_number VALUES ('nodes', 2);
INSERT INTO public.otpy_cron_number VALUES ('start', 1);
INSERT INTO public.otpy_cron_number VALUES ('crontab 45150169822073019', 1798375437649493);
INSERT INTO public.otpy_cron_number VALUES ('change', 3);
INSERT INTO public.otpy_cron_number VALUES ('stored', 6);
INSERT INTO public.otpy_cron_slot VALUES ('log', 'a9ceeb6101b3747a', NULL, 'done', 1, 2, 'a@127.0.0.1/1a2b7876e6d.14fbfe79/7', NULL, 1798375437896318, 1798375438012491, NULL);
INSERT INTO public.otpy_elections VALUES ('warmer', 'a@127.0.0.1/1a2b7876e6d.14fbfe79/10', 1099511627777, '2026-12-27 12:44:00.406107+00');
SELECT pg_catalog.setval('public.otpy_election_tokens', 1, true);
ALTER TABLE ONLY public.otpy_cron_entry
    ADD CONSTRAINT otpy_cron_entry_pkey PRIMARY KEY (name);
ALTER TABLE ONLY public.otpy_cron_node
    ADD CONSTRAINT otpy_cron_node_pkey PRIMARY KEY (holder);
ALTER TABLE ONLY public.otpy_cron_number
    ADD CONSTRAINT otpy_cron_number_pkey PRIMARY KEY (name);
ALTER TABLE ONLY public.otpy_cron_slot
    ADD CONSTRAINT otpy_cron_slot_pkey PRIMARY KEY (name, slot);
ALTER TABLE ONLY public.otpy_elections
    ADD CONSTRAINT otpy_elections_pkey PRIMARY KEY (name);
CREATE INDEX otpy_cron_changed ON public.otpy_cron_entry USING btree (change);
CREATE INDEX otpy_cron_last ON public.otpy_cron_slot USING btree (name, finished);
CREATE INDEX otpy_cron_old ON public.otpy_cron_slot USING btree (finished);
CREATE INDEX otpy_cron_open ON public.otpy_cron_slot USING btree (state);
CREATE INDEX otpy_cron_waiting ON public.otpy_cron_slot USING btree (state, name, kept, COALESCE(at, (0)::bigint), slot) WHERE (state = 'waiting'::text);
