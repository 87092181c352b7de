/** A primary and a secondary Knot on loopback addresses of their own. Port 53 takes root: the hook's tools know no other. */
import { execFile } from 'node:child_process'
import { randomBytes, randomInt } from 'node:crypto'
import { Resolver } from 'node:dns/promises'
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { launch } from '../../../../scripts/lib/processes.ts'
import { until } from '../../../../scripts/lib/until.ts'
import { type Owner, temporaryDirectory } from '../../whole-cluster/harness.ts'

export interface Knot {
  readonly primary: string
  readonly secondary: string
  /** of the TSIG key `acme`, which may change both zones */
  readonly secret: string
  /** The secondary gets changes only by this. */
  transfer(): Promise<unknown>
  stopSecondary(): Promise<unknown>
}

export async function valuesAt(server: string, name: string): Promise<string[]> {
  const resolver = new Resolver()
  resolver.setServers([server])
  return (await resolver.resolveTxt(name).catch(() => [])).flat().sort()
}

/** Serves shop.example and other.example from both servers, and locked.example, which nobody may change. */
export async function startKnot(owner: Owner, program: string): Promise<Knot> {
  const network = `127.53.${randomInt(256)}`
  const primary = `${network}.1`
  const secondary = `${network}.2`
  const secret = randomBytes(32).toString('base64')
  const folder = temporaryDirectory(owner)
  const head = `@ SOA ns1.shop.example. me 1 3600 3600 86400 1\n@ NS ns1.shop.example.\n@ NS ns2.shop.example.\n@ TXT up`
  const zones = {
    shop: `ns1 A ${primary}\nns2 A ${secondary}\n*.cdn CNAME edge.other.example.\n_acme-challenge.alias CNAME proof.other.example.`,
    other: 'edge A 127.0.0.1',
    locked: '',
  }
  const start = (address: string, zone: (name: string) => string) => {
    const storage = join(folder, address)
    mkdirSync(storage)
    for (const [name, records] of address === primary ? Object.entries(zones) : []) {
      writeFileSync(join(storage, `${name}.example.zone`), `$TTL 1\n${head}\n${records}\n`)
    }
    const config = join(storage, 'knot.conf')
    writeFileSync(
      config,
      `server:\n  listen: ${address}@53\n  rundir: ${storage}\n  udp-workers: 1\n  tcp-workers: 1
database:\n  storage: ${storage}
key:\n  - id: acme\n    algorithm: hmac-sha256\n    secret: ${secret}
remote:\n  - id: primary\n    address: ${primary}@53
acl:\n  - id: update\n    key: acme\n    action: update\n  - id: transfer\n    address: 127.0.0.0/8\n    action: transfer
template:\n  - id: default\n    storage: ${storage}
zone:\n${Object.keys(zones)
        .map(name => `  - domain: ${name}.example\n    ${zone(name)}\n`)
        .join('')}`,
    )
    const server = launch({ program, args: ['--config', config] })
    owner.teardown(() => server.end())
    const isUp = async () => (await valuesAt(address, 'shop.example')).length > 0
    const up = until('Knot answers', isUp, 60_000).catch(() =>
      Promise.reject(new Error(server.output())),
    )
    return up.then(() => ({ server, config }))
  }
  await start(primary, name => `acl: [transfer${name === 'locked' ? '' : ', update'}]`)
  const { server, config } = await start(secondary, () => 'master: primary')
  const control = program.replace(/knotd$/, 'knotc')
  return {
    primary,
    secondary,
    secret,
    transfer: () =>
      promisify(execFile)(control, ['--config', config, '--blocking', 'zone-refresh']),
    stopSecondary: () => server.end(),
  }
}
