/** Sets up a host whose node has the setting `without_nginx`: the agent alone. `set-up.ts` sets up all others. */

import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { localAddress } from '../cli/local-agent.ts'
import { parseHostPort } from '../lib/os/sockets.ts'
import type { Config } from '../platform/settings/config.ts'
import { CONF, UNIT, USER } from '../platform/settings/installation-paths.ts'
import { userStep } from './account.ts'
import { agentFileSteps, configNotes, type HostFile } from './agent-files.ts'
import { fileStep } from './file-steps.ts'
import type { Host } from './host.ts'
import { workerGroup } from './nginx.ts'
import { firstOperatorSteps } from './operators.ts'
import { checkProgram, fingerprint, type Program, runningProgram } from './program.ts'
import { run } from './programs.ts'
import { serviceSteps, startAdvice, waitUntilReady, writtenFiles } from './services.ts'
import { type GivenSettings, mergeSettings, settingsStep } from './settings.ts'
import { checkStep, noneRan, type Outcome, outcomeOf, performAll, type Step } from './steps.ts'
import { tmpfilesText } from './units.ts'

const GATEWAY_OPTIONS = [
  'listen',
  'site',
  'serverName',
  'writeMode',
  'writeRate',
  'edgeReads',
  'structure',
  'raiseLimits',
  'configSync',
] as const

/** The first of these options that only a gateway can use, as it is typed; null if there is none. */
export function gatewayOptionIn(given: GivenSettings): string | null {
  const name = GATEWAY_OPTIONS.find(each => given[each] && given[each] !== 'off')
  return name ? `--${name.replace(/[A-Z]/, letter => `-${letter.toLowerCase()}`)}` : null
}

/** See `SetUp` in set-up.ts. */
interface Request {
  readonly config: string
  readonly files?: readonly HostFile[]
  readonly settings?: GivenSettings
  readonly copy?: { readonly program: Program; readonly steps: readonly Step[] }
  readonly keepsStarted?: boolean
  readonly waitMs: number
  /** handles an error after the start of the agent, for `keepsStarted` */
  readonly failAfterStart: (error: unknown) => never
}

export async function setUpWithoutNginx(
  host: Host,
  config: Config,
  request: Request,
): Promise<Outcome> {
  const { places, systemd } = host
  const { files, services } = prepare(host, config, request)
  const agent = serviceSteps(host, UNIT, services)
  const staysStopped = writtenFiles(places, UNIT).length > 0 && systemd.isTurnedOff(UNIT)
  let readiness: Partial<Outcome> = {}
  const wait = checkStep('wait until the agent is ready', async () => {
    const port = parseHostPort(localAddress(config.server.listen)) ?? ''
    const reason = await waitUntilReady(port, request.waitMs)
    readiness = { ready: reason === null, reason }
  })
  const started = systemd.mayStart(UNIT) && !staysStopped ? [wait] : []
  const steps = [
    systemd.remember([UNIT]),
    ...(host.root === '' ? [userStep(), ...firstOperatorSteps(places.config, process.env)] : []),
    ...services.causes,
    settingsStep(places, mergeSettings({ ...host.installed }, { nginx: host.nginx })),
    ...files.access,
    fileStep(places.tmpfiles, tmpfilesText(places, services.group)),
    ...agent.write,
    systemd.reload(),
    ...(staysStopped ? [] : agent.start),
    ...(request.keepsStarted ? [] : started),
  ]
  const done = await performAll(steps, host)
  if (request.keepsStarted)
    done.push(...(await performAll(started, host).catch(request.failAfterStart)))
  const isOutdated = !noneRan([...services.causes, ...agent.write])(done)
  const notes = [
    ...configNotes(host, config, request.config),
    ...(systemd.runs || host.dryRun ? [] : [startAdvice(services, isOutdated)]),
    ...(staysStopped ? [`${UNIT} is disabled, so it was not started`] : []),
    ...host.policy.notes('To apply the changes, run: sudo raft-nginx host refresh'),
    'this node has no nginx: it only votes',
  ]
  return { ...outcomeOf(done, notes), ...readiness }
}

/** Checks all input, and changes nothing. */
function prepare(host: Host, config: Config, request: Request) {
  const { places, nginx } = host
  const option = gatewayOptionIn(request.settings ?? {})
  if (option !== null) {
    throw new Error(
      `${option} needs nginx. To make this node a gateway, install nginx and take "without_nginx" out of ${places.config}`,
    )
  }
  if (existsSync(join(places.nginx, CONF))) {
    throw new Error(
      `${places.config} sets "without_nginx", but this host is a gateway. First run: sudo raft-nginx host remove`,
    )
  }
  const program = request.copy?.program ?? runningProgram()
  if (host.root === '') checkProgram(program)
  // With the group that nginx would have, the host can become a gateway later.
  const group = run('getent', ['group', workerGroup(host)]).ok ? workerGroup(host) : USER
  const { config: text, files: given = [] } = request
  const files = agentFileSteps(host, { config, text, files: given, group })
  const services = {
    places,
    program,
    nginx,
    group,
    hasMemoryReads: false,
    writable: files.writable,
    fingerprint: fingerprint(['agent/dist'], ['package.json']),
    units: [UNIT] as const,
    causes: [...(request.copy?.steps ?? []), ...files.contents],
  }
  return { files, services }
}
