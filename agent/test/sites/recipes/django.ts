/** A Django project with the settings of its deployment checklist, for the servers that run it. */
import type { Test } from 'tap'
import { type Deployment, found } from './deployment.ts'

const PASSWORD = 'a-long-password'

const VIEWS = `
import hashlib
from django.http import HttpResponse, JsonResponse
from django.views.decorators.csrf import csrf_exempt

@csrf_exempt
def echo(request, rest):
    return JsonResponse({
        "rest": rest, "query": request.GET.get("q"), "url": request.build_absolute_uri("/"),
        "address": request.META["REMOTE_ADDR"], "digest": hashlib.sha256(request.body).hexdigest(),
    })

urlpatterns += [
    path("echo/<path:rest>", echo),
    path("large", lambda request: HttpResponse(bytes(32 * 2**20), content_type="application/octet-stream")),
]
`

/** @param staticRoot below the application's folder */
export async function createProject(app: Deployment, staticRoot: string): Promise<void> {
  app.write(
    'settings.txt',
    `DEBUG = False
ALLOWED_HOSTS = ["${new URL(app.url).hostname}"]
STATIC_ROOT = "${app.path(staticRoot)}"
SECURE_SSL_REDIRECT = SESSION_COOKIE_SECURE = CSRF_COOKIE_SECURE = True
DATA_UPLOAD_MAX_MEMORY_SIZE = None
`,
  )
  app.write('views.txt', VIEWS)
  await app.run(`django-admin startproject shop .
    cat settings.txt >>shop/settings.py
    cat views.txt >>shop/urls.py
    python3 manage.py migrate
    python3 manage.py collectstatic --noinput
    DJANGO_SUPERUSER_PASSWORD=${PASSWORD} python3 manage.py createsuperuser --noinput --username ann --email a@shop.example`)
}

export async function checkProject(t: Test, app: Deployment): Promise<void> {
  const form = await app.fetch('/admin', '-L')
  t.equal(form.url, `${app.url}/admin/login/?next=/admin/`, 'no loop of redirects to HTTPS')
  const admin = await app.post('/admin/login/?next=/admin/', {
    csrfmiddlewaretoken: found(form.body, /csrfmiddlewaretoken" value="(\w+)"/),
    username: 'ann',
    password: PASSWORD,
  })
  t.match(admin, { status: 200, body: /Site administration/ }, 'logs in, with the check of Origin')
  const style = await app.fetch('/static/admin/css/base.css')
  t.hasStrict(style, { status: 200, headers: { 'content-type': 'text/css' } })

  const digest = await app.run('head -c 20M /dev/urandom | tee upload | sha256sum')
  const echo = await app.fetch('/echo/K%C3%B6ln/a%20b?q=a%26b', '--data-binary @upload')
  t.hasStrict(JSON.parse(echo.body), {
    rest: 'Köln/a b',
    query: 'a&b',
    url: `${app.url}/`,
    digest: digest.slice(0, 64),
  })
}
