/** A Symfony kernel whose releases replace each other by a link. */
import type { Test } from 'tap'
import type { Deployment } from '../deployment.ts'
import { startPhp } from '../php.ts'

const indexOf = (release: string): string => String.raw`<?php
require 'Composer/InstalledVersions.php';
require 'Symfony/Bundle/FrameworkBundle/autoload.php';

use Symfony\Bundle\FrameworkBundle\{FrameworkBundle, Kernel\MicroKernelTrait};
use Symfony\Component\HttpFoundation\{JsonResponse, Request};
use Symfony\Component\HttpKernel\Kernel;

class Shop extends Kernel {
    use MicroKernelTrait;

    public function getProjectDir(): string { return dirname(__DIR__); }
    public function registerBundles(): iterable { yield new FrameworkBundle(); }
    private function configureContainer($container): void { $container->extension('framework', ['secret' => 'a']); }
    private function configureRoutes(Symfony\Component\Routing\Loader\Configurator\RoutingConfigurator $routes): void {
        $routes->add('order', '/orders/{id}')->controller([$this, 'order']);
    }
    public function order(Request $request, string $id): JsonResponse {
        return new JsonResponse(['release' => '${release}', 'id' => $id, 'url' => $request->getUri()]);
    }
}

(new Shop('prod', false))->handle(Request::createFromGlobals())->send();
`

export async function testSymfony(t: Test, app: Deployment): Promise<void> {
  await app.run('mkdir -p one/public two/public; ln -s one current')
  for (const release of ['one', 'two']) app.write(`${release}/public/index.php`, indexOf(release))
  await app.apply([await startPhp(app)])

  const order = async () => JSON.parse((await app.fetch('/orders/7?a=1')).body)
  t.strictSame(await order(), { release: 'one', id: '7', url: `${app.url}/orders/7?a=1` })
  t.equal((await app.fetch('/orders/7/', '-L')).url, `${app.url}/orders/7`, 'its own redirect')
  t.equal((await app.fetch('/index.php/orders/7')).status, 404, 'one URL for each page')

  await app.run('ln -sfn two current')
  t.equal((await order()).release, 'two', "at once, in spite of PHP's caches")
}
