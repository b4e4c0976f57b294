"""The settings. ``DB_ENGINE=mysql`` or ``DB_ENGINE=sqlite3`` selects another database."""

import os

INSTALLED_APPS = ["billing", "otpy.django"]
OTPY = {"CHILDREN": "billing.jobs.children"}
BILLING_SCHEDULE = os.environ.get("BILLING_SCHEDULE", "0 6 1 * *")

ENGINE = os.environ.get("DB_ENGINE", "postgresql")
DATABASES = {
    "default": {
        "ENGINE": f"django.db.backends.{ENGINE}",
        "NAME": os.environ.get("DB_NAME", "billing"),
        "USER": os.environ.get("DB_USER", ""),
        "PASSWORD": os.environ.get("DB_PASSWORD", ""),
        "HOST": os.environ.get("DB_HOST", ""),
        "PORT": os.environ.get("DB_PORT", ""),
        "OPTIONS": {
            "postgresql": {"pool": {"min_size": 1, "max_size": 4}},
            "mysql": {},
            "sqlite3": {"transaction_mode": "IMMEDIATE"},
        }[ENGINE],
    }
}
if ENGINE == "mysql":
    import pymysql

    pymysql.install_as_MySQLdb()  # or install mysqlclient

SECRET_KEY = os.environ.get("SECRET_KEY", "only for trying it out")
ALLOWED_HOSTS = ["localhost", "127.0.0.1"]
ROOT_URLCONF = "billing.views"
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
TIME_ZONE = "UTC"
STATIC_URL = "static/"
