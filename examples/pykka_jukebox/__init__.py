"""A Pykka program whose actors run under a supervisor."""
