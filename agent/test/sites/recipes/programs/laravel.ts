/** Laravel's HTTP kernel and router. Debian has the framework but no skeleton, so one file is the project. */
import type { Test } from 'tap'
import type { Deployment } from '../deployment.ts'
import { startPhp } from '../php.ts'

const INDEX = String.raw`<?php
require 'Illuminate/autoload.php';

use Illuminate\{Contracts, Foundation, Http\Request, Support\Facades\URL};

$app = new Foundation\Application(dirname(__DIR__));
$app->singleton(Contracts\Debug\ExceptionHandler::class, Foundation\Exceptions\Handler::class);
$app->booted(function () use ($app) {
    $routes = $app['router'];
    $routes->get('/link', fn () => URL::to('/files/Köln%20report.css?page=2'));
    $routes->any('/files/{name}', fn (Request $request, $name) => [
        'name' => $name, 'page' => $request->query('page'), 'method' => $request->method(),
        'token' => $request->bearerToken(), 'address' => $request->ip(), 'title' => $request->json('title'),
    ]);
});
$app->make(Foundation\Http\Kernel::class)->handle(Request::capture())->send();
`

const CONFIG = String.raw`<?php return [
    'providers' => [Illuminate\Filesystem\FilesystemServiceProvider::class, Illuminate\View\ViewServiceProvider::class],
];`

export async function testLaravel(t: Test, app: Deployment): Promise<void> {
  await app.run('mkdir -p public/files config bootstrap/cache storage/logs')
  app.write('public/index.php', INDEX)
  app.write('config/app.php', CONFIG)
  app.write('public/robots.txt', 'Disallow:')
  app.write('public/other.php', '<?php echo "has ", "run";')
  await app.apply([await startPhp(app)])

  const link = await app.fetch('/link')
  t.equal(link.body, `${app.url}/files/Köln%20report.css?page=2`, 'links have no index.php')
  t.equal(link.headers['x-frame-options'], 'SAMEORIGIN')
  const options = `-X PUT --oauth2-bearer abc --json '{"title": "Q3"}' --interface 127.0.0.9`
  const put = await app.fetch('/files/K%C3%B6ln%20report.css?page=2', options)
  t.strictSame(JSON.parse(put.body), {
    name: 'Köln report.css',
    page: '2',
    method: 'PUT',
    token: 'abc',
    address: '127.0.0.9',
    title: 'Q3',
  })
  const folder = await app.fetch('/files/', `-H 'Accept: application/json'`)
  t.match(folder, { status: 404, body: /route files could not be found/ }, 'a folder without index')
  t.equal((await app.fetch('/robots.txt')).body, 'Disallow:')
  t.notMatch((await app.fetch('/other.php')).body, /has run|<\?php/)
}
