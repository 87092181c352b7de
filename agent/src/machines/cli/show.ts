/** `raft-nginx machine show`. */

import { type Context, printResult } from '../../cli/context.ts'
import { timeText } from '../../lib/os/clock.ts'
import { namesText, sizeText, thousands } from '../../lib/pure/format.ts'
import type { MachineError, MachineState } from '../../types/machines.ts'
import { allowAdvice } from '../shared/host-advice.ts'
import { fetchMachines, type ListedMachine, requireMachine } from './requests.ts'

const NONE = 'no state machines; "raft-nginx machine deploy FILE" adds one'
const LABEL_WIDTH = 10

export const STATE_TEXTS: Readonly<Record<MachineState, string>> = {
  running: 'running',
  starting: 'starting',
  differs: 'its state differs from the stored results',
  down: 'its process is down',
  'no-secrets': 'not running: an edge gets its secrets only if it serves a site that names it',
  exposed: "not running: a deploy token's code could get an admin's rights there",
  'not-allowed': `the host does not allow state machines; ${allowAdvice('there')}`,
}

export async function show(context: Context, name: string | undefined): Promise<void> {
  const list = await fetchMachines(context)
  const machines = name === undefined ? list.machines : [requireMachine(list, name)]
  const { silent } = list
  const lines = machines.flatMap(machine => ['', ...machineLines(machine, silent)]).slice(1)
  printResult(context, { machines, silent }, machines.length === 0 ? NONE : lines)
}

/** Formats an error, as in `apply at seats.ts:12: TypeError: who is undefined`. */
export function errorText({ part, at, message }: MachineError): string {
  return `${part}${at === null ? '' : ` at ${at}`}: ${message}`
}

function machineLines(machine: ListedMachine, silent: readonly string[]): string[] {
  const { name, version, file, deployedAt, commands, commandsPerSecond, errorCount } = machine
  const rate = commandsPerSecond.toFixed(commandsPerSecond < 100 ? 1 : 0)
  const problems = machine.problems.flatMap(({ nodes, risk, remedy }) => [
    `${namesText(nodes)}: ${risk}`,
    `  ${remedy}`,
  ])
  const errors = machine.errors.flatMap(error => {
    const times = error.count > 1 ? `, ${thousands(error.count)} times` : ''
    return eventLines(error.time, `${namesText(error.nodes)}${times}`, errorText(error))
  })
  const logged = machine.lines.flatMap(({ time, nodes, text }) =>
    eventLines(time, namesText(nodes), text),
  )
  return [
    `${name}  /fsm/${name}/`,
    ...section('version', [`${version}, from ${file}, deployed ${timeText(deployedAt)}`]),
    ...section('commands', [`${thousands(commands)}, now ${rate} a second`]),
    ...section('size', [`${sizeText(machine.stateBytes)} of ${sizeText(machine.stateBytesMax)}`]),
    ...section('secrets', machine.secrets ? [machine.secrets.join(', ')] : []),
    ...section('timers', timerLines(machine)),
    ...section('nodes', nodeLines(machine, silent)),
    ...section('sandbox', sandboxLines(machine)),
    ...section('problems', problems),
    ...section('slow SQL', interruptLines(machine)),
    ...section('errors', [thousands(errorCount), ...errors]),
    ...section('console', logged),
  ]
}

export function sandboxLines({ withoutSandbox = [] }: ListedMachine): string[] {
  return withoutSandbox.map(
    ({ nodes, reason }) =>
      `${namesText(nodes)}: state machines run without a sandbox, because ${reason}`,
  )
}

function timerLines({ timers }: ListedMachine): string[] {
  if (!timers?.waiting) return []
  const failing = timers.failing.map(
    ({ name, count, attempts }) =>
      `${name}: ${thousands(count)} failing, up to attempt ${thousands(attempts)}`,
  )
  const overdue = timers.overdue ? `, ${thousands(timers.overdue)} overdue` : ''
  return [`${thousands(timers.waiting)} waiting${overdue}`, ...failing]
}

function interruptLines({ withoutInterrupt }: ListedMachine): string[] {
  if (withoutInterrupt === undefined) return []
  return [
    `${namesText(withoutInterrupt)}: the time limit cannot end a statement, so a slow one restarts the state machine's process`,
    "  raft-nginx's SQLite extension does not load there. Install a package for that system, or build there with a C compiler",
  ]
}

function nodeLines(machine: ListedMachine, silent: readonly string[]): string[] {
  const lines = machine.nodes.map(({ nodes, version, state }) => {
    const isOther = version !== machine.version && state !== 'not-allowed'
    const other = version === 0 ? ', without the code yet' : `, with version ${version}`
    return `${namesText(nodes)}: ${STATE_TEXTS[state]}${isOther ? other : ''}`
  })
  return silent.length === 0 ? lines : [...lines, `${namesText(silent)}: no response`]
}

/** Further lines of the user's text are marked, so that they cannot pass for lines of the command. */
function eventLines(time: number, where: string, text: string): string[] {
  const [first, ...further] = text.trimEnd().split(/\r?\n/)
  return [`${timeText(time)}  ${where}  ${first}`, ...further.map(line => `  | ${line}`)]
}

function section(label: string, lines: readonly string[]): string[] {
  return lines.map((line, at) => `  ${(at === 0 ? label : '').padEnd(LABEL_WIDTH)}${line}`)
}
