// tests/install takes go-redis from Debian. Go needs this file to find it under its path with the major version.
module writer
