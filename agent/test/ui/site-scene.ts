import { once } from 'node:events'
import { createServer, get } from 'node:http'
import type { AddressInfo } from 'node:net'
import type { Test } from 'tap'
import type { SiteInfo } from '../../src/sites/model/sites/api-types.ts'
import type { SiteSpec } from '../../src/sites/model/sites/site.ts'
import type { Scene } from './scene.ts'

interface Backend {
  readonly address: string
  stop(): void
}

/** What the flows of sites share. */
export interface SiteScene extends Scene {
  readonly backends: readonly [Backend, Backend, Backend]
  /** Asks the gateways in turn. @returns the status */
  visit(host: string, path?: string): Promise<number>
  putSite(name: string, spec: SiteSpec): Promise<unknown>
  readSite(name: string): Promise<SiteInfo>
}

async function startBackend(t: Test): Promise<Backend> {
  const server = createServer((request, response) => {
    response.statusCode = request.url === '/missing' ? 404 : 200
    response.end('hello')
  })
  const stop = (): void => server.close().closeAllConnections()
  t.teardown(stop)
  await once(server.listen(0, '127.0.0.1'), 'listening')
  return { address: `127.0.0.1:${(server.address() as AddressInfo).port}`, stop }
}

export async function withSites(t: Test, scene: Scene): Promise<SiteScene> {
  const { store, cluster } = scene
  let turn = 0
  return {
    ...scene,
    backends: [await startBackend(t), await startBackend(t), await startBackend(t)],
    visit(host, path = '/') {
      const node = cluster.nodes[turn++ % cluster.nodes.length]
      const request = { host: node?.host, port: node?.sitePorts?.http, path, headers: { host } }
      return new Promise((resolve, reject) => {
        const sent = get({ ...request, agent: false }, response =>
          resolve(response.resume().statusCode ?? 0),
        )
        sent.on('error', reject)
      })
    },
    putSite: (name, spec) =>
      store.request('PUT', `/v1/sites/${name}`, { json: { spec, force: true } }),
    readSite: name => store.request('GET', `/v1/sites/${name}`),
  }
}
