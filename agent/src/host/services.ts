/** Steps that write and start the services of a node, and wait until they work. */

import { existsSync } from 'node:fs'
import { connect } from 'node:net'
import { dirname, join } from 'node:path'
import { sendRequest } from '../lib/os/http-request.ts'
import { messageIn } from '../lib/os/journal.ts'
import { type HostPort, relaySocketPath } from '../lib/os/sockets.ts'
import { pollUntil, waitFor } from '../lib/os/wait.ts'
import {
  type InstallationPaths,
  RELAY_UNIT,
  UNIT,
  type Unit,
  USER,
} from '../platform/settings/installation-paths.ts'
import { processesOf } from './account.ts'
import { bytesAsText, fileStep, takeFileStep } from './file-steps.ts'
import type { Host } from './host.ts'
import { lateAddressOf } from './late-address.ts'
import { run } from './programs.ts'
import { checkStep, type Step } from './steps.ts'
import { isActive, propertyOf } from './systemd.ts'
import {
  commandByHand,
  dropInText,
  type HostUnitInput,
  NGINX_RETRY_TEXT,
  nginxUnitText,
  runsAsRoot,
  SIGNATURE,
  unitText,
} from './units.ts'

export interface ServiceSteps {
  readonly write: readonly Step[]
  readonly start: readonly Step[]
}

export interface ServiceInput extends HostUnitInput {
  /** the services that this host runs */
  readonly units: readonly Unit[]
  /** steps after which running services are outdated */
  readonly causes: readonly Step[]
}

export function dropInOf({ units }: InstallationPaths, unit: Unit): string {
  return join(units, `${unit}.d/host.conf`)
}

/** The files of a unit that we have written, not those of a package or of the operator. */
export function writtenFiles(places: InstallationPaths, unit: Unit): string[] {
  const files = [join(places.units, unit), dropInOf(places, unit)]
  return files.filter(file => bytesAsText(file).startsWith(SIGNATURE))
}

/** The link that `systemctl enable` creates. */
export function enablingLink({ units }: InstallationPaths, unit: Unit): string {
  return join(units, 'multi-user.target.wants', unit)
}

export function serviceSteps(
  { places, systemd, policy, isPackaged }: Host,
  unit: Unit,
  input: ServiceInput,
): ServiceSteps {
  const written = writtenFiles(places, unit)
  if (!input.units.includes(unit))
    return {
      write: written.length === 0 ? [] : [systemd.stop(unit), ...written.map(takeFileStep)],
      start: [],
    }
  const file = isPackaged ? dropInOf(places, unit) : join(places.units, unit)
  // A unit from scripts/install would hide that of a package that has replaced it.
  const replaced = written
    .filter(other => other !== file)
    .flatMap(other => [other, enablingLink(places, unit)])
  const write = [
    ...replaced.map(takeFileStep),
    fileStep(file, (isPackaged ? dropInText : unitText)(unit, input)),
  ]
  const [enable, restart] = systemd.start(
    unit,
    [places.config, file, ...[places.environment].filter(existsSync)],
    [...input.causes, ...write],
  )
  // These services may reload nginx as soon as they start.
  return {
    write,
    start: [enable, runsAsRoot(unit) ? policy.guard('reload', 'nginx', restart) : restart],
  }
}

/** The drop-ins for nginx's own unit. */
export function nginxUnitSteps(places: InstallationPaths, listen: string): Step[] {
  const late = lateAddressOf(places, listen)
  const retry = late
    ? [fileStep(places.nginxRetry, NGINX_RETRY_TEXT)]
    : [places.nginxRetry].filter(existsSync).map(takeFileStep)
  return [fileStep(places.nginxUnit, nginxUnitText(places, late?.script ?? null)), ...retry]
}

/** How to start the services on a host without systemd. */
export function startAdvice(input: ServiceInput, isOutdated: boolean): string {
  const running = processesOf(input.places)
  if (running.length > 0) {
    const those = `the agent is running already: process ${running.join(', ')}`
    return isOutdated ? `${those}; restart it to use the new version` : those
  }
  return [
    `The agent was not started. With systemd, run: systemctl enable --now ${input.units.join(' ')}. Without, run as root:`,
    ...input.units.map(unit => `  ${commandByHand(unit, input)}`),
    `After each boot, before nginx: install -d -m 750 -o ${USER} -g ${input.group} ${input.places.run}; install -d -m 700 -o ${USER} ${dirname(input.places.edgeSocket)}`,
  ].join('\n')
}

/** The path of a unix socket, or a TCP port. */
export type Listener = string | HostPort

const POLL_MS = 200
const LIMITS = { timeoutMs: 2_000, bytesMax: 64 * 1024 }
/**
 * However short the wait for the cluster is, a process gets this long to show that it can start. The first start of an agent
 * waits for dozens of fsyncs, which may take 2 s each.
 */
const START_MS = 120_000

/**
 * @returns null once the agent is ready; otherwise why it still is not `waitMs` after it has started
 * @throws Error with the agent's last words if it exits
 */
export async function waitUntilReady(socket: Listener, waitMs: number): Promise<string | null> {
  const checkRuns = watch(UNIT)
  await waitUntilListening(UNIT, socket)
  const read = async (): Promise<{ reason: string | null }> => {
    const reason = await whyNotReady(socket)
    if (reason !== null) checkRuns()
    return { reason }
  }
  const { reason } = await waitFor({
    first: await read(),
    read,
    pollMs: POLL_MS,
    waitMs: state => (state.reason === null ? 0 : waitMs),
  })
  return reason === null ? null : `${reason}; see "journalctl -u raft-nginx"`
}

export function relayStep(agentSocket: string): Step {
  return checkStep('wait until the relay listens', () =>
    waitUntilListening(RELAY_UNIT, relaySocketPath(agentSocket)),
  )
}

/** Gives up silently if the service is slow. @throws Error with its last words if it exits */
async function waitUntilListening(unit: Unit, socket: Listener): Promise<void> {
  const checkRuns = watch(unit)
  const listens = async (): Promise<boolean> => {
    if (await accepts(socket)) return true
    checkRuns()
    return false
  }
  await pollUntil(listens, { pollMs: POLL_MS, timeoutMs: START_MS })
}

function accepts(socket: Listener): Promise<boolean> {
  return new Promise(resolve => {
    const probe = connect(typeof socket === 'string' ? { path: socket } : socket, () =>
      probe.destroy(),
    )
    probe.on('error', () => {}).on('close', hasFailed => resolve(!hasFailed))
  })
}

function whyNotReady(socket: Listener): Promise<string | null> {
  const to = typeof socket === 'string' ? { socketPath: socket } : socket
  return sendRequest({ ...to, path: '/readyz', ...LIMITS }).then(
    ({ status, body }) => (status === 200 ? null : body.toString().trim()),
    () => `it does not answer on ${Object.values(to).join(':')}`,
  )
}

/** @returns a function that throws if the present process of the unit has exited */
function watch(unit: Unit): () => void {
  const invocation = propertyOf(unit, 'InvocationID')
  return () => {
    if (isActive(unit) && propertyOf(unit, 'InvocationID') === invocation) return
    run('journalctl', ['--sync'])
    const options = ['--quiet', '--output=cat', '--lines=12']
    const { ok, text } = run('journalctl', [...options, `_SYSTEMD_INVOCATION_ID=${invocation}`])
    const logged = ok ? text.split('\n').filter(Boolean) : []
    const lines = logged.map(line => `  ${messageIn(line)}`)
    throw new Error([`${unit} has exited; see "journalctl -u ${unit}"`, ...lines].join('\n'))
  }
}
