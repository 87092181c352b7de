/** The options with which a host was set up. They are kept in host.json, so that an upgrade need not repeat them. */

import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { z } from 'zod'
import { decodeText } from '../lib/os/files.ts'
import { messageOf } from '../lib/pure/error-message.ts'
import type { InstallationPaths } from '../platform/settings/installation-paths.ts'
import { COMPANION_UNIT, CONF, SNIPPETS, UNIT } from '../platform/settings/installation-paths.ts'
import { bytesAsText, fileStep } from './file-steps.ts'
import type { Step } from './steps.ts'

const schema = z.object({
  /** `address:port` of the store's own server, or `off` */
  listen: z.string().default('off'),
  /** the operator's file that has the include line */
  site: z.string().optional(),
  /** which of its servers: `name`, `name:port` or `:port` */
  serverName: z.string().optional(),
  writeMode: z.string().default('proxy'),
  writeRate: z.string().default('1000'),
  edgeReads: z.string().default('auto'),
  /** whether the companion runs */
  structure: z.boolean().default(false),
  nginx: z.string().optional(),
  /** directories of nginx that did not exist before */
  created: z.array(z.enum(['conf.d', 'snippets'])).default([]),
})

export type HostSettings = Readonly<z.infer<typeof schema>>

/** What is missing stays as it is installed, or gets its default. */
export type GivenSettings = {
  readonly [Name in Exclude<keyof HostSettings, 'nginx' | 'created'>]?:
    | HostSettings[Name]
    | undefined
} & {
  /** It is not kept in host.json. Default: only on a host that has no gateway yet. */
  readonly raiseLimits?: boolean | undefined
  /** Implies `structure`, and includes the pushed files in nginx. */
  readonly configSync?: boolean | undefined
  /** It is kept in agent.json. */
  readonly allowMachines?: boolean | 'without-sandbox' | undefined
}

/** Later sources take precedence. Other fields than settings are dropped. */
export function mergeSettings(...sources: readonly object[]): HostSettings {
  const entries = sources.flatMap(source => Object.entries(source))
  return schema.parse(Object.fromEntries(entries.filter(([, value]) => value !== undefined)))
}

export function settingsStep(places: InstallationPaths, settings: HostSettings): Step {
  return fileStep(places.settings, `${JSON.stringify(settings, null, 2)}\n`)
}

/** @throws Error if host.json is damaged */
export function installedSettings(places: InstallationPaths): HostSettings | null {
  if (!existsSync(places.settings)) {
    const options = optionsOfFirstRelease(places)
    return options && mergeSettings(options)
  }
  try {
    return schema.parse(JSON.parse(decodeText(readFileSync(places.settings))))
  } catch (error) {
    const reason = error instanceof z.ZodError ? z.prettifyError(error) : messageOf(error)
    throw new Error(`${places.settings} is invalid; correct or delete it: ${reason}`)
  }
}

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

/** Reads the options of a host without host.json, as 1.0.0 has installed it, from its rendered files. */

function optionsOfFirstRelease({ nginx, units }: InstallationPaths): object | null {
  if (!existsSync(join(units, UNIT)) || !existsSync(join(nginx, CONF))) return null
  const find = (name: string, pattern: RegExp) => pattern.exec(bytesAsText(join(nginx, name)))?.[1]
  const hasMemoryReads = find(CONF, /^(include) \S+edge-http\.conf/m) !== undefined
  return {
    writeMode: find(`${SNIPPETS}/server.conf`, /^set \$raft_write_mode (\w+);/m),
    writeRate: find(CONF, /zone=raft_writes:\w+ rate=(\d+)/) ?? '0',
    edgeReads: hasMemoryReads
      ? find(`${SNIPPETS}/edge-http.conf`, /^js_shared_dict_zone zone=\w+:(\d+m)/m)
      : 'off',
    structure: existsSync(join(units, COMPANION_UNIT)),
  }
}
