/** Steps that write and start the services of a node. */

import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { processesOf } from './account.ts'
import { bytesAsText, fileStep, takeFileStep } from './file-steps.ts'
import type { Host } from './host.ts'
import { needsAddress } from './own-server.ts'
import type { Places, Unit } from './places.ts'
import type { Step } from './steps.ts'
import {
  commandByHand,
  dropInText,
  type HostUnitInput,
  NGINX_RETRY_TEXT,
  nginxUnitText,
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

export function dropInOf({ units }: Places, unit: Unit): string {
  return join(units, `${unit}.d/host.conf`)
}

/** The files of a unit that we have written, not those of a package or of the operator. */
export function writtenFiles(places: Places, unit: Unit): string[] {
  const files = [join(places.units, unit), dropInOf(places, unit)]
  return files.filter(file => bytesAsText(file).startsWith(SIGNATURE))
}

/** The link that `systemctl enable` creates. */
export function enablingLink({ units }: Places, unit: Unit): string {
  return join(units, 'multi-user.target.wants', unit)
}

export function serviceSteps(
  { places, systemd, isPackaged }: Host,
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
  return {
    write,
    start: systemd.start(
      unit,
      [places.config, file, ...[places.environment].filter(existsSync)],
      [...input.causes, ...write],
    ),
  }
}

/** The drop-ins for nginx's own unit. */
export function nginxUnitSteps(places: Places, listen: string): Step[] {
  const retry = needsAddress(listen)
    ? [fileStep(places.nginxRetry, NGINX_RETRY_TEXT)]
    : [places.nginxRetry].filter(existsSync).map(takeFileStep)
  return [fileStep(places.nginxUnit, nginxUnitText(places)), ...retry]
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
  ].join('\n')
}
