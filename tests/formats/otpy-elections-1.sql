CREATE TABLE otpy_elections (
    name text PRIMARY KEY,
    candidate text NOT NULL,
    token bigint NOT NULL,
    until timestamptz NOT NULL
);
COMMENT ON TABLE otpy_elections IS 'otpy elections 1';
CREATE SEQUENCE otpy_election_tokens START 3;
INSERT INTO otpy_elections VALUES
    ('free', 'one', 1099511627777, '1970-01-01 00:00:00+00'),
    ('held', 'two', 1099511627778, '2999-01-01 00:00:00+00');
