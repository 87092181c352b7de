# Uptime Kuma. Turn on "Trust Proxy" in its settings.
# Not run.
sites:
  uptime-kuma.example:
    to: [127.0.0.1:3001]
