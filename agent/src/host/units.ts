/**
 * Texts for systemd. A unit has a part that is the same on all hosts, and one for this host. A package brings the first
 * and the second becomes a drop-in; without a package they are one file.
 */

import { dirname, join } from 'node:path'
import { SAVING_ENVIRONMENT } from '../lib/os/heap-growth.ts'
import { isSmallHost } from '../lib/os/host-memory.ts'
import { http2FileIn, LACKS_HTTP2_COMMAND } from '../nginx/http2-file.ts'
import { TRAFFIC_MODES, trafficFiles } from '../nginx/traffic-logs.ts'
import {
  COMPANION_UNIT,
  COMPILER_UNIT,
  type InstallationPaths,
  installationPaths,
  RELAY_UNIT,
  UNIT,
  UNITS,
  type Unit,
  USER,
} from '../platform/settings/installation-paths.ts'
import type { Program } from './program.ts'

/** How all files of ours begin, also those of version 1.0. */
export const SIGNATURE = '# Written by raft-nginx'
const HEAD = `${SIGNATURE}. Upgrades overwrite this file: use "systemctl edit" for your changes.`

export interface UnitInput {
  readonly places: InstallationPaths
  readonly program: Program
  /** path of the nginx program */
  readonly nginx: string
}

export interface HostUnitInput extends UnitInput {
  /** group of nginx's workers */
  readonly group: string
  /** whether nginx answers reads from its memory; otherwise the agent would look for its socket in vain */
  readonly hasMemoryReads: boolean
  readonly isEdge?: boolean
  /** directories that the agent writes to, besides those for data and sockets */
  readonly writable: readonly string[]
  /** changes with the program's code */
  readonly fingerprint: string
}

/** The units for a package: name → text. */
export function packagedUnits(program: Program): Map<string, string> {
  const input = { places: installationPaths(''), program, nginx: '/usr/sbin/nginx' }
  return new Map(UNITS.map(unit => [unit, commonPart(unit, input)]))
}

export function unitText(unit: Unit, input: HostUnitInput): string {
  return `${commonPart(unit, input)}\n${hostPart(unit, input)}`
}

/** Completes a unit of `packagedUnits`. */
export function dropInText(unit: Unit, input: HostUnitInput): string {
  // These commands name the host's nginx.
  const command = runsAsRoot(unit) ? `[Service]\nExecStart=\n${execStart(unit, input)}\n` : ''
  return `${HEAD}\n${hostPart(unit, input)}${command}`
}

/** Compiler and companion write nginx's configuration, test it and reload nginx, which takes the rights of its master. */
export function runsAsRoot(unit: Unit): boolean {
  return unit === COMPILER_UNIT || unit === COMPANION_UNIT
}

const DESCRIPTIONS: Readonly<Record<Unit, string>> = {
  [UNIT]: 'Raft agent beside nginx',
  [RELAY_UNIT]: 'Passes requests of nginx to other nodes while the Raft agent is down',
  [COMPILER_UNIT]: 'Compiles the rules of raft-nginx into nginx configuration',
  [COMPANION_UNIT]: 'Renders keys of raft-nginx to nginx configuration',
}

function commonPart(unit: Unit, input: UnitInput): string {
  const { places } = input
  return `${HEAD}
[Unit]
Description=${DESCRIPTIONS[unit]}
Documentation=man:raft-nginx(1)
${orderOf(unit)}
ConditionPathExists=${places.config}
# Never give up: the cause of a failure, such as a full disk, may go away.
StartLimitIntervalSec=0

[Service]
${execStart(unit, input)}
${environmentOf(unit, places)
  .map(setting => `Environment=${quoted(setting)}`)
  .join('\n')}
EnvironmentFile=-${places.environment}
SyslogIdentifier=${unit.replace('.service', '')}
NoNewPrivileges=yes
${runsAsRoot(unit) ? rootLines(unit, places) : confinedLines(places)}
${unit === UNIT ? agentLines(places) : ''}
[Install]
WantedBy=multi-user.target
`
}

function orderOf(unit: Unit): string {
  // systemd delays the start of a unit while one that is ordered against it stops, in either direction.
  if (unit === COMPILER_UNIT)
    return '# Not ordered against nginx, which must never wait for this unit.'
  const after = unit === COMPANION_UNIT ? ` ${UNIT} nginx.service` : ''
  return `After=network-online.target${after}\nWants=network-online.target`
}

function confinedLines({ run }: InstallationPaths): string {
  return `User=${USER}
# Reads the certificates again. A minimal system has no /bin/kill.
ExecReload=/bin/sh -c 'kill -HUP $MAINPID'
Restart=on-failure
# A reload ends a process in which Node.js is still starting, and systemd would take that for a clean exit.
RestartForceExitStatus=SIGHUP
RestartSec=1
# The process limits its own shutdown to less than this.
TimeoutStopSec=10
LimitNOFILE=65536
ProtectSystem=strict
ProtectHome=yes
PrivateTmp=yes
PrivateDevices=yes
# Not RuntimeDirectory: stopping one unit would delete the sockets of the others and of nginx.
ReadWritePaths=${quoted(run)}`
}

function agentLines({ traffic, backups }: InstallationPaths): string {
  const writable = [traffic, backups].map(path => `ReadWritePaths=${quoted(`-${path}`)}\n`)
  return `${writable.join('')}StateDirectory=raft-nginx
StateDirectoryMode=0700
# Restarts an agent that hangs. SIGABRT would leave a core dump with its keys.
WatchdogSec=30
WatchdogSignal=SIGKILL
NotifyAccess=all
# The agent stops its child process, the site manager, and starts it again if the kernel has killed it for lack of memory.
KillMode=mixed
OOMPolicy=continue
`
}

/** No private view of the file system: "nginx -t" must see what nginx sees. */
function rootLines(unit: Unit, { config }: InstallationPaths): string {
  const token = `# If the cluster requires tokens: RAFT_NGINX_TOKEN=…, readable by root only.
EnvironmentFile=-${join(dirname(config), 'companion.env')}`
  return `${unit === COMPANION_UNIT ? token : 'TimeoutStopSec=10'}
# SIGTERM must not reach a running "nginx -t": the files that it tests would count as rejected.
KillMode=mixed
Restart=always
RestartSec=2`
}

function hostPart(unit: Unit, input: HostUnitInput): string {
  const lines = [`# Program: ${input.fingerprint}`]
  const writable = unit === UNIT ? input.writable.map(quoted).join(' ') : ''
  if (writable !== '') lines.push('[Unit]', `RequiresMountsFor=${writable}`)
  if (!runsAsRoot(unit)) lines.push('[Service]', `Group=${input.group}`)
  if (writable !== '') lines.push(`ReadWritePaths=${writable}`)
  lines.push(...hostEnvironment(unit, input).map(setting => `Environment=${quoted(setting)}`))
  return `${lines.join('\n')}\n`
}

function commandOf(unit: Unit, { places, program: { node, root }, nginx }: UnitInput): string[] {
  const config = ['--config', places.config]
  if (unit === UNIT) return [node, join(root, 'agent/dist/main.js'), ...config]
  if (unit === RELAY_UNIT) return [node, join(root, 'agent/dist/relay.js'), ...config]
  const cli = [node, join(root, 'agent/dist/cli/raft-nginx.js')]
  const main = join(places.nginx, 'nginx.conf')
  const [name, dir] =
    unit === COMPILER_UNIT ? ['compiler', places.compiled] : ['companion', places.configSync]
  return [...cli, name, ...config, '--dir', dir, '--main', main, '--nginx', nginx]
}

function execStart(unit: Unit, input: UnitInput): string {
  return `ExecStart=${commandOf(unit, input).map(quoted).join(' ')}`
}

/** The settings that the units give to agent, relay and compiler, in place of those in agent.json. */
export function serviceVariables(places: InstallationPaths): Record<string, string> {
  return {
    RAFT_NGINX_RAFT_DIR: places.data,
    RAFT_NGINX_SERVER__SOCKET: places.agentSocket,
    RAFT_NGINX_TRAFFIC__DIRECTORY: places.traffic,
  }
}

function environmentOf(unit: Unit, places: InstallationPaths): string[] {
  const variables = unit === COMPANION_UNIT ? {} : serviceVariables(places)
  return Object.entries({ NODE_ENV: 'production', ...variables }).map(pair => pair.join('='))
}

function hostEnvironment(unit: Unit, { places, hasMemoryReads, isEdge }: HostUnitInput): string[] {
  if (unit !== UNIT) return []
  return [
    ...(hasMemoryReads ? [`RAFT_NGINX_EDGE__SOCKET=${places.edgeSocket}`] : []),
    ...(isEdge || isSmallHost()
      ? Object.entries(SAVING_ENVIRONMENT).map(pair => pair.join('='))
      : []),
  ]
}

const PLAIN_WORD = /^[\w./@+,=:-]+$/

/** One word of a unit, see systemd.syntax(7). `%` would begin a specifier. */
function quoted(word: string): string {
  return PLAIN_WORD.test(word) ? word : JSON.stringify(word).replaceAll('%', '%%')
}

/** The command of a unit, for a root shell on a host without systemd. */
export function commandByHand(unit: Unit, input: HostUnitInput): string {
  const environment = [...environmentOf(unit, input.places), ...hostEnvironment(unit, input)]
  const asRoot = unit === COMPILER_UNIT ? ['env', ...environment] : []
  const asUser = ['runuser', '-u', USER, '-g', input.group, '--', 'env', ...environment]
  return [...(runsAsRoot(unit) ? asRoot : asUser), ...commandOf(unit, input)]
    .map(word => (PLAIN_WORD.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`))
    .join(' ')
}

/** Creates the sockets' directories and the traffic logs at boot, before nginx or any service of ours needs them. */
export function tmpfilesText(
  { run, edgeSocket, traffic }: InstallationPaths,
  group: string,
): string {
  const files = trafficFiles(traffic).map(({ path, mode, text }) =>
    `f ${path} 0${mode.toString(8)} root ${group} - ${text}`.trim(),
  )
  return `${SIGNATURE}.
d ${run} 0750 ${USER} ${group} -
d ${dirname(edgeSocket)} 0700 ${USER} ${group} -
d ${traffic} 0${TRAFFIC_MODES.directory.toString(8)} root ${group} -
${files.join('\n')}
`
}

/**
 * Removes what could keep nginx from starting. `ExecCondition` runs before the `nginx -t` of nginx's own unit, and with
 * the dash its result is ignored.
 * @param addressScript see late-address.ts
 */
export function nginxUnitText(
  { compiled, edgeSocket, run, tmpfiles, traffic }: InstallationPaths,
  addressScript: string | null,
): string {
  const files = trafficFiles(traffic).map(({ path }) => path)
  const address = `# The host may not have the store's address yet.
ExecCondition=-/bin/sh -c "${addressScript}"
`
  return `${HEAD}
[Service]
# nginx uses sockets and logs in these directories.
ExecCondition=-/bin/sh -c "test -d ${run} -a -d ${dirname(edgeSocket)} -a -f ${files.join(' -a -f ')} || systemd-tmpfiles --create ${tmpfiles}"
# An nginx that was replaced by an older one may not know a directive of the sites.
ExecCondition=-/bin/sh -c "${LACKS_HTTP2_COMMAND} && rm -f ${http2FileIn(compiled)}"
${addressScript === null ? '' : address}# A killed nginx leaves that socket's file, and could not bind to it again.
ExecStartPre=-/bin/rm -f ${edgeSocket}
`
}

export const NGINX_RETRY_TEXT = `${HEAD}
# nginx cannot start if the store's address goes away at that moment, or is missing while its port is taken on another.
[Service]
Restart=on-failure
RestartSec=5
`
