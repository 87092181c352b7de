# Django under uWSGI, in the uwsgi protocol. The gateway serves STATIC_ROOT and MEDIA_ROOT.
# Run with: uWSGI 2.0 and Django 4.2.
sites:
  django-uwsgi.example:
    to: [uwsgi://127.0.0.1:3031]
    followLinks: true
    bufferResponses: true
    bodySize: 75m
    paths:
      - { path: /static, directory: /srv/django-uwsgi/static }
      - { path: /media, directory: /srv/django-uwsgi/media }
