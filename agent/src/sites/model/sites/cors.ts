/** What `cors` allows. For nginx's configuration and for `explain`. */
import { parseDays } from '../../../lib/pure/duration.ts'
import { CORS_MAX_AGE, CORS_METHODS } from './options/cors.ts'
import type { SiteLocation } from './parts.ts'

export type Cors = NonNullable<SiteLocation['cors']>

/** Undefined: the backends handle CORS. */
export function corsOf({ cors }: SiteLocation): Cors | undefined {
  return cors?.origins.length ? cors : undefined
}

export function allowsAnyOrigin({ origins }: Cors): boolean {
  return origins.includes('*')
}

/** A regular expression for the start of the header `Origin`; the caller anchors its end. @param origin not `*` */
export function originExpression(origin: string): string {
  return `^${origin.replace(/[.+[\]]/g, '\\$&').replace('*', '[a-z0-9_.-]+')}`
}

export function corsMethodsOf({ methods }: Cors): readonly string[] {
  return methods?.length ? methods : CORS_METHODS
}

export function preflightSecondsOf({ maxAge = CORS_MAX_AGE }: Cors): number {
  return (parseDays(maxAge) ?? 0) / 1_000
}
