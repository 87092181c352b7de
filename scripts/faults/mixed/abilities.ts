/** Tests which kinds of faults this host supports. */

import { spawnSync } from 'node:child_process'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { messageOf } from '../../../agent/src/lib/pure/error-message.ts'
import type { Shape } from '../../lib/layout.ts'
import { Hosts } from '../../net/hosts.ts'
import { isInside, whyNoMachine } from '../../net/inside.ts'
import { run } from '../../net/tools.ts'
import { whyNoPowerCuts } from '../disks.ts'
import type { Form } from './deployed/deployments.ts'
import { Clocks } from './fault-targets.ts'
import { type Ability, KINDS, type KindName } from './nemesis.ts'

export interface Abilities {
  readonly able: ReadonlySet<Ability>
  /** kinds of faults that are not possible, with the reason */
  readonly notTried: readonly string[]
  readonly hosts: Hosts | null
}

/** Options of the run that decide about possible faults. */
export interface Wishes {
  readonly peers: Shape['peers']
  readonly form: Form
  /** another build, from which nodes are upgraded */
  readonly from: string | null
  /** inject only these kinds of faults; null: all */
  readonly only: readonly KindName[] | null
}

/**
 * Finds out which kinds of faults this host allows. Tries only what the wanted kinds need: without disk
 * faults, for example, no disk is made.
 * @param network first three numbers of the simulated hosts' addresses
 */
export async function findAbilities(network: string, wishes: Wishes): Promise<Abilities> {
  const why = new Map<Ability, string>()
  const kinds = wishes.only ?? (Object.keys(KINDS) as KindName[])
  // Agents may use certificates, and clients the state machine, without any fault.
  const needed = new Set<Ability>([
    'certificates',
    'machine',
    ...kinds.flatMap(kind => [...KINDS[kind].needs]),
  ])
  const hosts = await makeHosts(network, why)
  const tests: Readonly<Record<Exclude<Ability, 'hosts'>, () => Promise<string | null>>> = {
    shaping: () => whyNot(async () => (await hosts?.narrow('probe', 1_000, 100))?.()),
    delay: () => whyNot(async () => (await hosts?.delay('probe', 1))?.()),
    disks: async () =>
      hosts === null ? 'this process has no mount namespace of its own' : await whyNoPowerCuts(),
    tracing: whyNoTracing,
    clocks: async () =>
      Clocks.find('/') === null ? 'libfaketime is missing: run "apt-get install faketime"' : null,
    certificates: async () =>
      wishes.peers === 'tls' ? null : 'the agents use no certificates: use --peers tls',
    builds: async () => (wishes.from === null ? 'there is no other build: use --from' : null),
    machine: async () => (wishes.from === null ? null : 'a run with --from deploys no machine'),
    database: async () =>
      wishes.form === 'database' ? null : 'the machine is in memory: use --module database',
  }
  for (const [ability, test] of Object.entries(tests) as [
    Ability,
    () => Promise<string | null>,
  ][]) {
    const reason = needed.has(ability) ? await test() : null
    if (reason !== null) why.set(ability, reason)
  }
  await hosts?.remove('probe')
  return {
    able: new Set([...needed].filter(ability => !why.has(ability))),
    notTried: notTried(kinds, why),
    hosts,
  }
}

const PROBE_NUMBER = 249

async function makeHosts(network: string, why: Map<Ability, string>): Promise<Hosts | null> {
  try {
    if (!isInside())
      throw new Error((await whyNoMachine()) ?? 'this process does not run in its own namespaces')
    const hosts = await Hosts.make(network)
    await hosts.add('probe', PROBE_NUMBER)
    await (await hosts.trouble([{ from: 'probe', to: 'probe' }], { kind: 'loss', percent: 1 }))()
    return hosts
  } catch (error) {
    why.set('hosts', textOf(error))
    return null
  }
}

function notTried(kinds: readonly KindName[], why: ReadonlyMap<Ability, string>): string[] {
  return kinds.flatMap(kind => {
    const needs: readonly Ability[] = KINDS[kind].needs
    const missing = needs.find(need => why.has(need))
    return missing === undefined ? [] : [`${kind}: ${why.get(missing)}`]
  })
}

async function whyNot(act: () => Promise<unknown>): Promise<string | null> {
  try {
    await act()
    return null
  } catch (error) {
    return textOf(error)
  }
}

/** Tests whether strace can make a system call of a program fail. */
async function whyNoTracing(): Promise<string | null> {
  const directory = mkdtempSync(join(tmpdir(), 'tracing-'))
  try {
    const version = spawnSync('strace', ['--version'])
    if (version.error !== undefined) return 'strace is missing: run "apt-get install strace"'
    const injected = ['-e', 'inject=fsync:error=EIO:when=1', 'sync', directory]
    return await whyNot(async () => {
      const failed = await whyNot(() => run('strace', ['-o', '/dev/null', ...injected]))
      if (failed === null) throw new Error('strace cannot make fsync fail here')
    })
  } finally {
    rmSync(directory, { recursive: true, force: true })
  }
}

function textOf(error: unknown): string {
  return messageOf(error).split('\n')[0] ?? ''
}
