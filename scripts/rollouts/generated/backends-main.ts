/** The process of backends.ts. */
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { type Behaviour, healthy } from './application.ts'
import type { Releases } from './backends.ts'
import { allMutations, type Release, type Servers, SITE_NAME } from './mutations.ts'

interface Deployed {
  readonly release: Release | undefined
  /** its first request */
  since?: number
  requests: number
}

const RELEASES = new Map(allMutations().map(({ label, release }) => [label, release]))
const deployed = new Map<string, Deployed>()

/** One server for all sites: the name in a request says which release it is. */
const nextRelease: Behaviour = (request, response) => {
  const own = deployed.get(SITE_NAME.exec(request.headers.host ?? '')?.[0] ?? '')
  if (own?.release === undefined) return healthy(request, response)
  own.since ??= performance.now()
  const applies = own.release.extent(
    request,
    (performance.now() - own.since) / 1000,
    own.requests++,
  )
  return (applies ? own.release.behaviour : healthy)(request, response)
}

/** @param behaviour null: the port is closed again @returns its address */
async function serve(behaviour: Behaviour | null): Promise<string> {
  const server = createServer((request, response) => behaviour?.(request.resume(), response))
  // Longer than nginx keeps a connection, so that no request meets one that is closing.
  server.keepAliveTimeout = 120_000
  await once(server.listen({ port: 0, host: '127.0.0.1', backlog: 4_096 }), 'listening')
  const { port } = server.address() as AddressInfo
  if (behaviour === null) server.close()
  return `127.0.0.1:${port}`
}

process.on('disconnect', () => process.exit())
process.on('message', (releases: Releases) => {
  for (const [site, label] of Object.entries(releases))
    deployed.set(site, { release: RELEASES.get(label), requests: 0 })
})
process.send?.({
  stable: [await serve(healthy), await serve(healthy)],
  next: await serve(nextRelease),
  closed: await serve(null),
} satisfies Servers)
