# The authentik server, on its HTTP port. To guard other sites with it, see "access services" in sites.md.
# Not run.
sites:
  authentik.example:
    to: [127.0.0.1:9000]
    check: /-/health/live/
    headers: { Strict-Transport-Security: max-age=63072000 }
