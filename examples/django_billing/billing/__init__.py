"""A Django project that bills subscriptions."""
