/**
 * Two hosts with a pushed /etc/nginx, and a real agent. The companions' files and decisions are
 * real. In place of nginx, a reload reads the active files.
 */
import {
  existsSync,
  lstatSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  readlinkSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { dirname, join } from 'node:path'
import type { Test } from 'tap'
import { parseEndpoint } from '../../../src/cli/endpoint.ts'
import { LocalAgent } from '../../../src/sites/config-sync/companion/agent.ts'
import { ConfigSync } from '../../../src/sites/config-sync/companion/config-sync.ts'
import { HostFiles } from '../../../src/sites/config-sync/companion/host-files.ts'
import { LoadedFiles } from '../../../src/sites/config-sync/companion/loaded-files.ts'
import { ReleaseStore } from '../../../src/sites/config-sync/companion/release-store.ts'
import { UpstreamAddresses } from '../../../src/sites/config-sync/companion/upstream-addresses.ts'
import { run } from '../../cli/harness.ts'
import { realAgent } from '../../server/http/real-agent.ts'

const ACTIVE = ['conf.d', 'sites-enabled', 'vhosts']

export class Host {
  /** The contents of the active files at the last reload, sorted. */
  runs = ''
  isDown = false
  readonly folder: string
  readonly work: string
  readonly #agent: LocalAgent
  #loadedAt: number | null = null
  #loaded: LoadedFiles | null = null
  #sync: ConfigSync | null = null

  constructor(root: string, agent: LocalAgent) {
    this.folder = join(root, 'nginx')
    this.work = join(root, 'companion')
    this.#agent = agent
    this.save('nginx.conf', ACTIVE.map(folder => `include ${folder}/*;`).join('\n'))
    this.save('conf.d/base', 'one')
    this.reload()
  }

  get state(): string {
    const { state, error } = this.#sync?.report() ?? {}
    return `${state}${error ? `: ${error}` : ''}`
  }

  /** Writes a file as `sed -i` does, or deletes it. */
  save(name: string, content: string | { link: string } | null): this {
    const path = join(this.folder, name)
    mkdirSync(dirname(path), { recursive: true })
    rmSync(path, { force: true })
    if (typeof content === 'string') writeFileSync(path, content)
    else if (content) symlinkSync(content.link, path)
    this.#loaded?.scan()
    return this
  }

  reload(): void {
    const paths = this.names(ACTIVE).map(name => join(this.folder, name))
    this.runs = paths
      .map(path => readFileSync(path, 'utf8'))
      .sort()
      .join(' ')
    this.#loadedAt = Date.now() + 1
    // The times of files come from a coarse clock, which must pass this moment.
    const probe = join(this.folder, '../clock')
    do writeFileSync(probe, 'x')
    while (statSync(probe).ctimeMs <= this.#loadedAt)
  }

  names(folders: readonly string[]): string[] {
    return folders
      .filter(folder => existsSync(join(this.folder, folder)))
      .flatMap(folder => readdirSync(join(this.folder, folder)).map(name => `${folder}/${name}`))
  }

  async startCompanion(): Promise<void> {
    const mainFile = join(this.folder, 'nginx.conf')
    const loaded = new LoadedFiles(mainFile, () => this.#loadedAt)
    const files = new HostFiles({ binary: 'nginx', mainFile, workDirectory: this.work }, loaded)
    this.#loaded = loaded
    loaded.scan()
    this.#sync = new ConfigSync({
      prefix: () => 'nginx/',
      revisions: () => this.#agent.fetchRevisions(),
      store: new ReleaseStore(this.work, join(this.folder, 'raft-structure')),
      addresses: new UpstreamAddresses(join(this.work, 'addresses.json'), async () => []),
      nginx: {
        check: async (directory, history) => {
          const [message] = files.plan(directory, history).conflicts
          return message ? { kind: 'refused', message } : { kind: 'passed', warning: null }
        },
        install: (directory, history) => files.install(files.plan(directory, history)),
        hasHostFiles: () => files.isInUse,
        needsInstall: (directory, history) => files.plan(directory, history).edits.size > 0,
        reload: async () => {
          loaded.scan()
          this.reload()
          return { kind: 'reloaded' }
        },
        signalReload: () => {},
        masterPid: () => 1,
      },
      linkName: 'raft-structure',
      now: () => 1,
      onCrashPoint: () => {},
      onChange: () => {},
    })
    await this.#sync.open()
    await this.#agent.sendReport(this.#sync.report())
  }

  /** @param trial the edits of a trial push on this host; none if it is withdrawn */
  async apply(trial?: Readonly<Record<string, string | null>>): Promise<void> {
    if (this.isDown) return
    const { index, rows } = await this.#agent.fetchKeys(null, 0)
    const tried = Object.entries(trial ?? {}).map(
      ([name, text]) => [`nginx/etc/nginx/${name}`, text] as const,
    )
    await this.#sync?.apply({
      index: trial ? index + (tried.length > 0 ? 1 : 2) : index,
      rows: [
        ...rows.filter(({ key }) => tried.every(([name]) => name !== key)),
        ...tried.flatMap(([key, text]) => (text === null ? [] : { key, value: Buffer.from(text) })),
      ],
    })
  }
}

export interface Fleet {
  /** The host that pushes. */
  readonly a: Host
  readonly b: Host
  addHost(): Host
  /** @param excluded a name that the push excludes; earlier exclusions stay */
  push(excluded?: string): Promise<void>
  /** Runs a command, and lets the companions apply the result. @returns its stdout */
  command(...args: string[]): Promise<string>
  rollback(to?: number): Promise<string>
}

/** Starts with revision 1, at which both hosts run `one`. */
export async function ownHosts(t: Test, root: string): Promise<Fleet> {
  const { base } = await realAgent(t)
  const agent = new LocalAgent({
    endpoint: parseEndpoint(base, null),
    signal: new AbortController().signal,
  })
  const hosts: Host[] = []
  const addHost = (): Host => {
    const host = new Host(join(root, `${hosts.length}`), agent)
    hosts.push(host)
    return host
  }
  const applyAll = async () => {
    for (const host of hosts) await host.apply()
  }
  const a = addHost()
  const b = addHost()

  const exclusions: string[] = []
  const push = async (excluded?: string) => {
    if (excluded) exclusions.push(excluded)
    const { rows } = await agent.fetchKeys(null, 0)
    const files = new Map<string, string | null>(rows.map(({ key }) => [key.slice(6), null]))
    for (const name of ['nginx.conf', ...a.names([...ACTIVE, 'sites-available'])]) {
      const path = join(a.folder, name)
      if (exclusions.includes(name)) files.set(`excluded/nginx/${name}`, '')
      else if (lstatSync(path).isSymbolicLink())
        files.set(`links/nginx/${name}`, btoa(readlinkSync(path)))
      else files.set(`etc/nginx/${name}`, readFileSync(path, 'base64'))
    }
    const response = await fetch(`${base}/v1/structure/push`, {
      method: 'POST',
      headers: { 'Content-Type': 'application/json' },
      body: JSON.stringify({
        force: true,
        files: [...files].map(([name, content]) => ({ name, content })),
      }),
    })
    if (!response.ok) throw new Error(await response.text())
    await applyAll()
  }
  const command = async (...args: string[]) => {
    const { code, stdout, stderr } = await run(['-e', base, ...args])
    if (code !== 0) throw new Error(stderr)
    await applyAll()
    return stdout
  }
  const rollback = (to?: number) => command('config-sync', 'rollback', ...(to ? [`${to}`] : []))

  for (const host of hosts) await host.startCompanion()
  await push()
  return { a, b, addHost, push, command, rollback }
}
