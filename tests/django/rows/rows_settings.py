"""The example's database, with the admin and two apps whose durable servers have rows."""

import os

from billing.settings import DATABASES, DEFAULT_AUTO_FIELD, ENGINE, SECRET_KEY, STATIC_URL  # noqa: F401

CONTRIB = ["admin", "auth", "contenttypes", "messages", "sessions"]
if ENGINE == "postgresql":
    CONTRIB.append("postgres")
    DATABASES["default"]["OPTIONS"] = {}  # a pool would keep its time zone when a test changes it
if ENGINE == "mysql":
    DATABASES["default"] |= {"OPTIONS": {"charset": "utf8mb4"}, "TEST": {"CHARSET": "utf8mb4"}}
if ENGINE == "sqlite3" and "IN_MEMORY" not in os.environ:
    DATABASES["default"]["TEST"] = {"NAME": f"{os.environ['HOME']}/test.db"}

INSTALLED_APPS = ["shop", "samples", "otpy.django", *(f"django.contrib.{one}" for one in CONTRIB)]
MIDDLEWARE = [
    "django.contrib.sessions.middleware.SessionMiddleware",
    "django.contrib.auth.middleware.AuthenticationMiddleware",
    "django.contrib.messages.middleware.MessageMiddleware",
]
TEMPLATES = [
    {
        "BACKEND": "django.template.backends.django.DjangoTemplates",
        "APP_DIRS": True,
        "OPTIONS": {"context_processors": ["django.contrib.auth.context_processors.auth"]},
    }
]
ROOT_URLCONF = "shop.urls"
TIME_ZONE = "Asia/Tokyo"  # not the zone of the database
