# Mattermost. Set its Site URL to the site's URL.
# Not run.
sites:
  mattermost.example:
    to: [127.0.0.1:8065]
    check: /api/v4/system/ping
    bodySize: 100m
    cache: true
    headers: { Strict-Transport-Security: max-age=15768000 }
