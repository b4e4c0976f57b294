"""A Flask application with a migration and a cache warmer."""
