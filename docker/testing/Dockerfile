# The outside world of docker/check: the ACME test CA Pebble, and the S3 mock moto.
ARG BASE=debian:trixie-slim
FROM $BASE
RUN apt-get update \
 && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends \
      pebble python3-flask python3-flask-cors python3-moto \
 && rm -rf /var/lib/apt/lists/*
