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
INSERT INTO public.otpy_cron_entry VALUES ('snapshot', '0 0 29 2 * | UTC | either', '0 0 29 2 * | UTC | either', 1798302284005310, 0, 1);
INSERT INTO public.otpy_cron_entry VALUES ('checkpoint', '0 0 29 2 * | UTC | either', '0 0 29 2 * | UTC | either', 1798302284005310, 0, 1);
INSERT INTO public.otpy_cron_entry VALUES ('later', '0 0 29 2 * | UTC | either', '0 0 29 2 * | UTC | either', 1798302284005310, 0, 1);
INSERT INTO public.otpy_cron_entry VALUES ('log', '0 0 29 2 * | UTC | either', '30 9 29 2 * | Europe/Berlin | either', 1798302284018817, 1, 3);
INSERT INTO public.otpy_cron_node VALUES ('a@127.0.0.1/1a2b32b34ca.bf86ceee/7', 1798302299010607, 1);
INSERT INTO public.otpy_cron_number VALUES ('format', 1);
INSERT INTO public.otpy_cron_number VALUES ('start', 1);
INSERT INTO public.otpy_cron_number VALUES ('change', 3);
INSERT INTO public.otpy_cron_slot VALUES ('log', '0172c3ad1f51e03f', NULL, 'done', 1, 1, 'a@127.0.0.1/1a2b32b34ca.bf86ceee/7', NULL, 1798302284025650, 1798302284030871, NULL);
INSERT INTO public.otpy_elections VALUES ('warmer', 'a@127.0.0.1/1a2b32b34ca.bf86ceee/9', 1099511627777, '2026-12-26 16:24:46.054757+00');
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
