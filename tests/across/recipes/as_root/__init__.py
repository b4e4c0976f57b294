"""The recipes on a Debian host with systemd and podman, which boots in namespaces."""
