/**
 * Steps that use systemd. They are skipped where systemd does not run, as in a chroot or container.
 */

import { existsSync, statSync } from 'node:fs'
import { must, run } from './programs.ts'
import { afterUndo, checkStep, noneRan, type Step } from './steps.ts'

/**
 * @returns why systemd steps are skipped, or null if systemd runs. sd_booted(3) checks the same
 * directory.
 */
export function whyNoSystemd(live: boolean): string | null {
  if (!live) return 'not with --root'
  return existsSync('/run/systemd/system') ? null : 'systemd does not run here'
}

export class Systemd {
  readonly #why: string | null

  /** @param why reason why systemd does not run, or null */
  constructor(why: string | null) {
    this.#why = why
  }

  get runs(): boolean {
    return this.#why === null
  }

  /**
   * Must be the first step, so that it is undone last: it reloads the restored units, and starts those that were
   * running and have been stopped.
   */
  remember(units: readonly string[]): Step {
    if (!this.runs) return afterUndo(() => null)
    const ran = units.filter(isActive)
    return afterUndo(() => {
      must('systemctl', ['daemon-reload'])
      const stopped = ran.filter(unit => !isActive(unit))
      if (stopped.length === 0) return 'systemctl daemon-reload'
      must('systemctl', ['restart', ...stopped])
      return `systemctl daemon-reload, restart ${stopped.join(' ')}`
    })
  }

  /** Always runs: a package or an interrupted installation may have changed units too. */
  reload(): Step {
    return this.#step(
      checkStep('systemctl daemon-reload', () => must('systemctl', ['daemon-reload'])),
    )
  }

  /** Whether the unit is neither enabled nor active. */
  isTurnedOff(unit: string): boolean {
    return this.runs && !isEnabled(unit) && !isActive(unit)
  }

  /**
   * Enables the unit, and restarts it unless it was started after the last change of its files.
   * @param sources files that the service consists of
   * @param causes steps after which the running service is outdated
   */
  start(unit: string, sources: readonly string[], causes: readonly Step[] = []): Step[] {
    const tell = (verb: string) => must('systemctl', [verb, unit])
    const enable: Step = {
      what: `systemctl enable ${unit}`,
      holds: () => isEnabled(unit),
      perform: () => tell('enable'),
      undo: () => {
        tell('disable')
        return `systemctl disable ${unit}`
      },
    }
    const restart: Step = {
      what: `systemctl restart ${unit}`,
      holds: done => noneRan(causes)(done) && startedAt(unit) > newest(sources),
      perform: () => tell('restart'),
      undo: () => {
        // Services that ran before are started again after their files were restored.
        tell('stop')
        return `systemctl stop ${unit}`
      },
    }
    return [this.#step(enable), this.#step(restart)]
  }

  /** Stops and disables the unit. */
  stop(unit: string): Step {
    let back: string[] = []
    return this.#step({
      what: `systemctl disable --now ${unit}`,
      holds: () => this.isTurnedOff(unit),
      perform: () => {
        back = isEnabled(unit) ? ['enable', '--now', unit] : ['start', unit]
        must('systemctl', ['disable', '--now', unit])
      },
      undo: () => {
        must('systemctl', back)
        return `systemctl ${back.join(' ')}`
      },
    })
  }

  #step(step: Step): Step {
    return this.#why === null ? step : { ...step, leftOut: this.#why }
  }
}

/** Time at which the unit became active, in ms since 1970; -Infinity if it is not active. */
function startedAt(unit: string): number {
  if (!isActive(unit)) return -Infinity
  const sinceBootUs = Number(propertyOf(unit, 'ActiveEnterTimestampMonotonic'))
  if (!(sinceBootUs > 0)) return -Infinity
  const agoMs = Number(process.hrtime.bigint() / 1_000_000n) - sinceBootUs / 1000
  return Date.now() - agoMs
}

function newest(files: readonly string[]): number {
  return Math.max(...files.map(file => (existsSync(file) ? statSync(file).mtimeMs : Infinity)))
}

export function isActive(unit: string): boolean {
  return run('systemctl', ['is-active', '--quiet', unit]).ok
}

function isEnabled(unit: string): boolean {
  return run('systemctl', ['is-enabled', '--quiet', unit]).ok
}

export function propertyOf(unit: string, name: string): string {
  return run('systemctl', ['show', '--value', `--property=${name}`, unit]).text.trim()
}
