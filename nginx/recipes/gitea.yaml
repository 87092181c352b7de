# Gitea or Forgejo on a name of its own. In app.ini, set ROOT_URL to the site's URL.
# Run with: Gitea 1.25.
sites:
  gitea.example:
    to: [127.0.0.1:3000]
    check: /api/healthz
    bodySize: 512m
