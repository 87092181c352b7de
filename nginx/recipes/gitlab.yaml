# GitLab, in place of its own nginx. The backend is Workhorse; the directory is only for the error pages.
# Not run.
sites:
  gitlab.example:
    to: [127.0.0.1:8181]
    bodySize: "0"
    bufferRequests: false
    compress: false # pages have secrets beside what visitors have typed (BREACH)
    logQuery: false # tokens come in the query too
    requestHeaders: { X-Forwarded-Ssl: "on" }
    errorPages:
      404: /-/gateway/404.html
      422: /-/gateway/422.html
      500: /-/gateway/500.html
      502: /-/gateway/502.html
      503: /-/gateway/503.html
    paths:
      - { path: /-/gateway, directory: /srv/gitlab/public, internal: true }
