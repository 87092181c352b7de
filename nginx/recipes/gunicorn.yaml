# A Python application under Gunicorn, with its public files. Buffering keeps slow clients from holding its workers.
# Run with: Gunicorn 23 and Django 4.2.
sites:
  gunicorn.example:
    directory: /srv/gunicorn/public
    to: [unix:/run/gunicorn/gunicorn.sock]
    followLinks: true
    bodySize: 4g
    bufferResponses: true
    errorPages: { 500: /500.html, 502: /500.html, 503: /500.html, 504: /500.html }
