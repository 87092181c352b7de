/**
 * Strict mode. A *doubt* is a finding about input that works, but looks like a mistake. It gives a warning; in strict mode it
 * refuses the change. Input that cannot work, or that takes a site down, is refused in both modes and is no doubt.
 *
 *     --strict, --no-strict ─► cli/checks.ts ─► ?strict= ─► http/strict-mode.ts ─► the route refuses, or returns `warnings`
 *                                   └────────── otherwise both use the cluster's setting: features/strict
 *
 * Doubts concern new input only. A stored rule is never left out for one.
 */
import { z } from 'zod'
import type { Json } from '../lib/json-type.ts'

export const STRICT_PATH = '/v1/strict'
/** Maximum number of warnings of one kind that a command or a response lists. */
const DOUBTS_MAX = 20

export const strictSetting = z
  .strictObject({
    strict: z.boolean().describe('Changes that look like mistakes are refused, not warned of.'),
  })
  .meta({ id: 'StrictSetting' })

export type StrictSetting = Json<typeof strictSetting>

export function firstDoubts(doubts: readonly string[]): string[] {
  const more = doubts.length - DOUBTS_MAX
  return more > 0 ? [...doubts.slice(0, DOUBTS_MAX), `and ${more} more`] : [...doubts]
}

/** @param override what accepts the input all the same, such as `--allow-removal` */
export function strictRefusal(doubts: readonly string[], override: string): string {
  return `${firstDoubts(doubts).join('\n')}\nStrict mode refuses this; to accept it, add ${override}`
}

/** For the refusal of a route. */
export const ROUTE_OVERRIDE = '--no-strict to the command, or ?strict=false to the request'
