/**
 * A host that `init` or `join` has set up, with its own network, nginx, and a user for the agent. The test takes the place of
 * systemd. Use it only inside a sandbox (`scripts/net/inside.ts`), which removes all that is left.
 */
import { mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { ROOT } from '../../../../../scripts/lib/layout.ts'
import { commandIn, launch, type Started } from '../../../../../scripts/lib/processes.ts'
import { until } from '../../../../../scripts/lib/until.ts'
import { Hosts } from '../../../../../scripts/net/hosts.ts'
import { run } from '../../../../../scripts/net/tools.ts'
import { findJsModule } from '../../../../src/nginx/nginx-binary.ts'
import {
  type InstallationPaths,
  installationPaths,
  UNIT,
  type Unit,
} from '../../../../src/platform/settings/installation-paths.ts'
import { NGINX } from '../../../nginx-program.ts'

/** Every user can enter it, unlike the checkout and the temporary directory. */
const BASE = '/media'
const PROGRAM = `${BASE}/program`
export const NODE = `${BASE}/node`

/** Each is a user and its group. These exist on every Debian. */
export const USERS = {
  root: 'root:root',
  agent: 'daemon:www-data',
  service: 'www-data:www-data',
  login: '1000:1000',
} as const
export type User = keyof typeof USERS

function asUser(user: User, command: readonly string[]): [string, ...string[]] {
  const [name, group] = USERS[user].split(':')
  return [
    'setpriv',
    `--reuid=${name}`,
    `--regid=${group}`,
    '--clear-groups',
    'env',
    '-C',
    '/',
    ...command,
  ]
}

export async function makeNetwork(): Promise<Hosts> {
  await run('mount', ['-t', 'tmpfs', '-o', 'mode=755', 'tmpfs', BASE])
  mkdirSync(PROGRAM)
  writeFileSync(NODE, '')
  await run('mount', ['--rbind', ROOT, PROGRAM])
  await run('mount', ['--bind', process.execPath, NODE])
  return Hosts.make('10.0.0')
}

export class InstalledHost {
  readonly name: string
  readonly address: string
  readonly places: InstallationPaths
  readonly #root: string
  readonly #services = new Map<Unit | 'nginx', Started>()

  private constructor(name: string, number: number) {
    this.name = name
    this.address = `10.0.0.${number}`
    this.#root = join(BASE, name)
    this.places = installationPaths(this.#root)
  }

  static async add(network: Hosts, name: string, number: number): Promise<InstalledHost> {
    await network.add(name, number)
    const host = new InstalledHost(name, number)
    const root = host.#root
    for (const folder of ['etc/nginx', 'etc/default', 'run', 'var/lib'])
      mkdirSync(join(root, folder), { recursive: true })
    const temporary = ['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi'].map(
      kind => `${kind}_temp_path ${root}/nginx.${kind};`,
    )
    const script =
      'export default { keys: r => r.return(200, JSON.stringify(ngx.shared.raft_kv.keys())) }'
    writeFileSync(join(root, 'memory.js'), script)
    const memory = `server { listen unix:${root}/memory.sock; location / { js_import ${root}/memory.js; js_content memory.keys; } }`
    writeFileSync(
      join(host.places.nginx, 'nginx.conf'),
      `load_module ${findJsModule(NGINX)}; user www-data; pid ${root}/nginx.pid; error_log stderr; events {}
      http { access_log off; ${temporary.join(' ')}\ninclude ${host.places.nginx}/conf.d/*.conf;\n${memory} }\n`,
    )
    return host
  }

  run(user: User, command: readonly string[], input = ''): Promise<string> {
    const [program, ...args] = commandIn(this.name, asUser(user, command))
    return run(program, args, input)
  }

  /** Runs `raft-nginx` as root. */
  command(...args: readonly string[]): Promise<string> {
    const cli = [NODE, join(PROGRAM, 'agent/dist/cli/raft-nginx.js')]
    return this.run('root', [...cli, ...args, '--timeout', '90', '--json'])
  }

  /** The same with this host's agent, which the command does not find below `--root`. */
  ask(...args: readonly string[]): Promise<string> {
    return this.command('--endpoint', `${this.address}:8185`, ...args)
  }

  /** Runs `init` or `join`, and starts the agent and nginx. */
  async setUp(...args: readonly string[]): Promise<string> {
    const { config, data, run: sockets, edgeSocket, traffic, backups, nginx } = this.places
    const own = ['--root', this.#root, '--nginx', NGINX, '--node', this.name]
    const printed = await this.command(...args, ...own)
    // Below --root, the command changes no owners.
    const keys = readdirSync(join(config, '..')).filter(name => /^tls$|\.key$/.test(name))
    const owned = [data, sockets, backups, traffic, join(edgeSocket, '..')]
    await run('chown', ['-R', USERS.agent, ...owned, ...keys.map(name => join(config, '..', name))])
    this.start(UNIT)
    const main = ['-c', join(nginx, 'nginx.conf'), '-g', 'daemon off;']
    this.#services.set('nginx', launch({ program: NGINX, args: main, namespace: this.name }))
    await this.until('is ready', async () => {
      const response = await fetch(`http://${this.address}:8100/readyz`).catch(() => null)
      return (await response?.text())?.trim() === 'ok'
    })
    return printed
  }

  /** With the command and the variables of its unit. The leader has to stay, also on a busy machine. */
  start(unit: Unit): void {
    const text = readFileSync(join(this.places.units, unit), 'utf8')
    const words = (key: string) =>
      [...text.matchAll(new RegExp(`^${key}=(.*)`, 'gm'))].flatMap(([, line = '']) =>
        line.split(' '),
      )
    const calm = 'RAFT_NGINX_ELECTION_TIMEOUT_MS=3000'
    const line = [
      `TMPDIR=${this.places.data}`,
      calm,
      ...words('Environment'),
      ...words('ExecStart'),
    ]
    const [program, ...args] = asUser('agent', line)
    this.#services.set(unit, launch({ program, args, namespace: this.name }))
  }

  async stop(unit: Unit): Promise<void> {
    await this.#services.get(unit)?.end('SIGTERM')
  }

  async powerOff(): Promise<void> {
    await Promise.all([...this.#services.values()].map(service => service.end('SIGTERM')))
  }

  /** The TCP ports on which any process of the host listens. */
  async ports(): Promise<number[]> {
    const lines = await this.run('root', ['ss', '--no-header', '--listening', '--tcp', '--numeric'])
    return [...new Set([...lines.matchAll(/:(\d+) /g)].map(([, port]) => Number(port)))].sort()
  }

  /** As a script in the operator's own configuration sees them. */
  async keysInMemory(): Promise<string> {
    return run('curl', [
      '-qsS',
      '--noproxy',
      '*',
      '--unix-socket',
      `${this.#root}/memory.sock`,
      'http://localhost/',
    ])
  }

  async until(what: string, check: () => Promise<boolean> | boolean): Promise<void> {
    await until(`${this.name} ${what}`, check, 120_000).catch((error: Error) => {
      throw new Error(`${error.message}\n${this.#services.get(UNIT)?.output()}`)
    })
  }
}
