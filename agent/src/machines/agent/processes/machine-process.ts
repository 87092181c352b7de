/** The agent's end of a process that runs one version of a deployed state machine, with its limits. */

import type { Readable } from 'node:stream'
import { setTimeout as pause } from 'node:timers/promises'
import { Child, type ChildOptions, type Ending } from '../../../lib/children/child.ts'
import type { Cancel, Clock } from '../../../lib/os/clock.ts'
import { isDevAgent } from '../../../lib/os/dev-agent.ts'
import { SAVING_ENVIRONMENT } from '../../../lib/os/heap-growth.ts'
import { NETWORK_VARIABLES } from '../../../lib/os/network-variables.ts'
import { MACHINE_MARK } from '../../../lib/os/process-sockets.ts'
import { messageOf } from '../../../lib/pure/error-message.ts'
import { STATE_MIB } from '../../../types/machines.ts'
import type { Handler } from '../../shared/handler-note.ts'
import type { AgentEnd, OutputLine, ProcessEnd, Snapshot, View } from '../../shared/protocol.ts'
import type { LineSink } from '../reports/machine-log.ts'
import { tmpOf } from './directories.ts'
import { checkMessage } from './message-checks.ts'
import { NoteFile } from './note-file.ts'
import { type Confinement, NEEDS_NEW_SANDBOX } from './sandbox/sandbox.ts'
import { StallWatch } from './stall-watch.ts'

/**
 * The agent kills a process that sends nothing for this time. A process reports twice a second, and a command or query may
 * block it for one second.
 */
const SILENCE_MS = 3_000
/**
 * Replaces `SILENCE_MS` during long work, such as loading or a snapshot. It grows in proportion to a state limit above the
 * default.
 */
const LONG_SILENCE_MS = 30_000
/**
 * The agent kills a process that reports but makes no progress for this time, or for its limit of silence if that is longer.
 * See stall-watch.ts.
 */
const STALL_MS = 10_000
const PROBE_MS = 2_000
const SANDBOX_CHECK_MS = 500
/** Before a restart for a new sandbox, the commands under way have this long to be stored and answered. */
const FREEZE_MS = 3_000
/** The part of `FREEZE_MS` in which routes that have written may still call commands. */
const DRAIN_MS = 2_000
/** A killed process ends within this time. */
const EXIT_MS = 2_000
/**
 * The heap limit of a process, as a multiple of the state machine's state limit. Objects take several times the space of their
 * snapshot, and the check of a snapshot holds a second copy of the state. Commands are refused once `HEAP_SHARE.FULL` of the heap
 * is in use. A stored state may have grown under the factor 16 of 1.5.0, without such a refusal, and must still take commands.
 */
const HEAP_PER_STATE = 24
/** The options of Node.js that process/instance.ts needs. */
export const EVALUATION_FLAGS: readonly string[] = [
  '--experimental-vm-modules',
  '--disable-warning=ExperimentalWarning',
  // That cache keeps each evaluation of the machine, with its variables, until the heap is full.
  '--no-compilation-cache',
]

/** How far a process has come. */
interface Start {
  readonly hasRunCode: boolean
  /** The last lines of the process's stderr. They are left out once it has had its state, since they may then be about anything. */
  readonly printed: readonly string[]
}

const STARTED: Start = { hasRunCode: true, printed: [] }

/** The process has ended before it replied. */
export class ProcessGone extends Error {
  override readonly name = 'ProcessGone'
  /** The long work that the process had announced, such as `snapshot`, or null if there was none. */
  readonly part: string | null

  constructor(why: string, part: string | null, { hasRunCode, printed }: Start = STARTED) {
    const what = hasRunCode
      ? `has ended${part === null ? '' : ` in ${part}`}`
      : "has failed on this host, before any of the state machine's code ran"
    const output = printed.length === 0 ? '' : `. It printed:\n${printed.join('\n')}`
    super(`the state machine's process ${what}: ${why}${output}`)
    this.part = part
  }
}

export interface ProcessEnding extends Ending, Start {
  readonly why: string
  /** The long work that the process had announced with `working`, such as `snapshot`; null if there was none. */
  readonly part: string | null
  /** The handler that was running, according to the note file. It is null if `part` is set. */
  readonly handler: Handler | null
}

/** Answers the calls of a process. A trial that goes on as the new version gets a new owner, by `handTo`. */
export interface Owner {
  readonly offers: Omit<AgentEnd, 'working'>
  readonly log: LineSink
  view(): View
  onEnd(ending: ProcessEnding): void
}

/** Where one new process will run. */
export interface Surroundings {
  /** The directory that the process may write: see directories.ts. */
  readonly home: string
  /** This is null if the host allows no sandbox. */
  readonly confinement: Confinement | null
}

interface ProcessOptions extends Owner, Surroundings {
  readonly clock: Clock
  /** The limit of a state in memory, from which the limits for the heap and for long work follow. */
  readonly stateBytesMax: number
  /** With null, the process gets the agent's. */
  readonly nodeEnv: string | null
}

const KEPT_BYTES = 16 * 1024
const LINES_MAX = 8
const LINE_CHARS_MAX = 200
/** After each part of this size, the agent reads nothing for `PAUSE_MS`. So a flood slows down the machine, and not the agent. */
const BURST_BYTES = 64 * 1024
const PAUSE_MS = 10
/** Matches blank lines, and the frames of JavaScript and of native code, which would push the error itself out. */
const NOISE = /^\s*(?:$|at |\d+: 0x)/

/** Passes the stderr of a state machine's process on to the agent's, and keeps its end, which says why a start has failed. */
class ErrorOutput {
  #kept = Buffer.alloc(0)

  follow(stderr: Readable): void {
    // The agent must outlive the reader of its own stderr.
    if (process.stderr.listenerCount('error') === 0) process.stderr.on('error', () => {})
    let burstBytes = 0
    stderr.on('error', () => {})
    stderr.on('data', (chunk: Buffer) => {
      this.#kept = Buffer.concat([this.#kept, chunk]).subarray(-KEPT_BYTES)
      process.stderr.write(chunk)
      burstBytes += chunk.length
      if (burstBytes < BURST_BYTES) return
      burstBytes = 0
      stderr.pause()
      setTimeout(() => stderr.resume(), PAUSE_MS)
    })
  }

  lastLines(): string[] {
    const lines = this.#kept.toString().split('\n')
    const telling = lines.filter(line => !NOISE.test(line))
    return telling.slice(-LINES_MAX).map(line => line.slice(0, LINE_CHARS_MAX))
  }
}

export class MachineProcess {
  hasEnded = false
  /** See `Deployment.isConfined`. */
  readonly isConfined: boolean
  readonly call: Child<ProcessEnd, AgentEnd>['channel']['call']
  readonly tell: Child<ProcessEnd, AgentEnd>['channel']['tell']
  readonly #child: Child<ProcessEnd, AgentEnd>
  readonly #offers: AgentEnd
  readonly #note = new NoteFile()
  readonly #errorOutput = new ErrorOutput()
  readonly #stalls = new StallWatch()
  /**
   * This is true if the process has got `follow`, and no probe is under way. A probe gives an idle process a call to answer, so a stall
   * shows.
   */
  #isProbeDue = false
  #stopSandboxWatch: Cancel = () => {}
  #owner: Owner
  #part: string | null = 'load'
  #hasRunCode = false
  #hasHadState = false
  /** The number of the last line that the owner has got. */
  #logged = 0

  /** @throws if the host has no memory for another process */
  constructor({ clock, home, confinement, stateBytesMax, nodeEnv, ...owner }: ProcessOptions) {
    const stateMib = Math.max(STATE_MIB.default, stateBytesMax / 2 ** 20)
    const longMs = (LONG_SILENCE_MS * stateMib) / STATE_MIB.default
    const heapMib = HEAP_PER_STATE * stateMib
    this.isConfined = confinement?.isConfined === true
    this.#owner = owner
    this.#offers = {
      ...this.#offersOf(owner),
      working: (part, limitMs = longMs) => {
        this.#stalls.noteProgress()
        // The process announces `load` before it evaluates the code.
        this.#hasRunCode = true
        this.#part = part
        this.#child.silenceMsMax = part === null ? SILENCE_MS : limitMs
      },
    }
    this.#child = this.#start({
      entry: 'modules/process',
      clock,
      silenceMsMax: longMs,
      // Buffers are outside the heap.
      memoryBytesMax: 2 * heapMib * 2 ** 20,
      nodeOptions: [`--max-old-space-size=${heapMib}`, ...EVALUATION_FLAGS],
      env: environmentOf(home, nodeEnv),
      readStderr: stderr => this.#errorOutput.follow(stderr),
      sandbox: confinement?.command,
      hasPipe: true,
      check: checkMessage,
      files: [this.#note.fd],
      offers: this.#offers,
      preface: () => this.#owner.view(),
      awayError: why => new ProcessGone(why, this.#part, this.#howFar()),
      onEnd: (why, ending) => {
        stopProbes()
        this.#stopSandboxWatch()
        this.hasEnded = true
        this.#log(this.#note.lines())
        const noted = this.#note.close()
        const handler = this.#part === null ? noted : null
        this.#owner.onEnd({ ...ending, ...this.#howFar(), why, part: this.#part, handler })
      },
    })
    const { channel } = this.#child
    const stopProbes = clock.every(PROBE_MS, () => void this.#probe())
    if (confinement !== null) this.#watchSandbox(confinement, clock)
    this.call = (name, ...args) => this.#stalls.awaitReply(channel.call(name, ...args))
    this.tell = channel.tell.bind(channel)
  }

  /** The channel is backed up, so messages that are not essential should be left out. */
  get isCongested(): boolean {
    return this.#child.channel.isCongested
  }

  /** The process was killed for its silence, and has not ended. The kernel keeps a process that waits for a disk. */
  get isStuck(): boolean {
    return this.#child.silentMs > this.#child.silenceMsMax + EXIT_MS
  }

  follow(snapshot: Snapshot, culprit?: Handler | null): void {
    this.tell('follow', snapshot, culprit)
    this.#isProbeDue = true
  }

  handTo(owner: Owner): void {
    this.#owner = owner
    Object.assign(this.#offers, this.#offersOf(owner))
  }

  kill(why: string): void {
    this.#child.kill(why)
  }

  #howFar(): Start {
    if (this.#hasHadState) return STARTED
    return { hasRunCode: this.#hasRunCode, printed: this.#errorOutput.lastLines() }
  }

  #offersOf({ offers }: Owner): Owner['offers'] {
    return this.#stalls.watch<Owner['offers']>({
      ...offers,
      report: report => {
        this.#hasHadState ||= report.state !== 'starting'
        this.#log(report.lines)
        offers.report(report)
      },
    })
  }

  #log(lines: readonly OutputLine[]): void {
    for (const line of lines.toSorted((a, b) => a.number - b.number)) {
      if (line.number <= this.#logged) continue
      this.#owner.log(line, line.number - this.#logged - 1)
      this.#logged = line.number
    }
  }

  #watchSandbox(confinement: Confinement, clock: Clock): void {
    const check = async (): Promise<void> => {
      const why = await confinement
        .whyOutdated()
        .catch(error => `its sandbox could not be checked: ${messageOf(error)}`)
      if (this.hasEnded) return
      if (why === null) return this.#watchSandbox(confinement, clock)
      if (why.startsWith(NEEDS_NEW_SANDBOX)) {
        const frozen = this.call('freeze', DRAIN_MS).catch(() => {})
        await Promise.race([frozen, pause(FREEZE_MS, undefined, { ref: false })])
      }
      if (!this.hasEnded) this.#child.kill(why, { isFromOutside: true })
    }
    this.#stopSandboxWatch = clock.after(SANDBOX_CHECK_MS, () => void check())
  }

  #start(options: ChildOptions<AgentEnd>): Child<ProcessEnd, AgentEnd> {
    try {
      return new Child(options)
    } catch (error) {
      this.#note.close()
      throw error
    }
  }

  async #probe(): Promise<void> {
    this.#note.trim()
    const limitMs = Math.max(STALL_MS, this.#child.silenceMsMax)
    if (this.#stalls.tick(PROBE_MS) > limitMs)
      this.kill(
        `it got nothing done for ${limitMs / 1000} s, perhaps because the state machine has changed a global object`,
      )
    if (!this.#isProbeDue) return
    this.#isProbeDue = false
    await this.call('probe').catch(() => {})
    this.#isProbeDue = true
  }
}

/** A process gets only these of the agent's variables. */
const PASSED_ON = [
  ...['PATH', 'HOME', 'LD_LIBRARY_PATH', 'NODE_USE_ENV_PROXY'],
  ...NETWORK_VARIABLES,
  ...Object.keys(SAVING_ENVIRONMENT),
]

/** The `NODE_ENV` of new deployments, and of all machines with a database. */
export function usualNodeEnv(): string {
  return isDevAgent() ? 'development' : 'production'
}

/**
 * The variables with which a state machine's process starts. The process adds the machine's secrets: see process/secrets.ts.
 * The time zone and the locale are the same on all nodes.
 * @param nodeEnv null: that of the agent, see `Deployment.nodeEnv`
 */
function environmentOf(home: string, nodeEnv: string | null): NodeJS.ProcessEnv {
  const { NODE_ENV } = process.env
  const passed = Object.entries(process.env).filter(
    ([name, value = '']) => PASSED_ON.includes(name) && !hasProxyLogin(name, value),
  )
  return {
    ...Object.fromEntries(passed),
    [MACHINE_MARK]: '1',
    NODE_ENV: nodeEnv ?? NODE_ENV,
    TMPDIR: tmpOf(home),
    TZ: 'UTC',
    LC_ALL: 'en_US.UTF-8',
  }
}

function hasProxyLogin(name: string, value: string): boolean {
  return /_proxy$/i.test(name) && value.includes('@')
}
