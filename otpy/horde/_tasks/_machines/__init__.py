"""The pure machine of saved tasks."""
