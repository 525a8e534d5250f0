"""The settings with which Django's tests of its Redis cache run."""

import os

SECRET_KEY = "only for tests"
INSTALLED_APPS = ["cache"]
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3"}}
DEFAULT_AUTO_FIELD = "django.db.models.AutoField"
USE_TZ = False
# Django writes to the first address and reads from the others.
CACHES = {
    "default": {
        "BACKEND": "django.core.cache.backends.redis.RedisCache",
        "LOCATION": os.environ["FLOTILLA_TESTS_REDIS_URLS"].split(),
        "OPTIONS": {"db": int(os.environ["FLOTILLA_TESTS_REDIS_DATABASE"])},
    }
}
