/** The options with which a host was set up. They are kept in host.json, so that an upgrade need not repeat them. */

import { existsSync, readFileSync } from 'node:fs'
import { z } from 'zod'
import { decodeText } from '../lib/os/files.ts'
import { messageOf } from '../lib/pure/error-message.ts'
import type { InstallationPaths } from '../platform/settings/installation-paths.ts'
import { fileStep } from './file-steps.ts'
import { optionsOfFirstRelease } from './first-options.ts'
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
