/**
 * A site check that reports nginx variables, such as `$host`, and captures, such as `$1`, in a site's options. Options are
 * plain text, so these variables are not expanded. That surprises users who come from an nginx
 * file.
 */
import type { SpecLocation } from '../../model/sites/parts.ts'
import { inEachLocation, type SiteCheck, versionsAt } from './site-check.ts'

/** The prefixes of nginx's variables, such as `http` in `$http_host`. */
const VARIABLE_PREFIXES =
  'http|upstream|ssl|arg|cookie|remote|request|server|proxy|fastcgi|document|realpath|content|time|sent_http|geoip2?'
/** The variables of nginx that have no such prefix. */
const NAMES = 'host|hostname|https|scheme|uri|args|is_args|query_string|connection_upgrade|msec'
const VARIABLE = new RegExp(String.raw`\$\{?((?:${VARIABLE_PREFIXES})_\w+|${NAMES})\b`)

/** One text of a location: its field, its name in the message, its value, and the advice. */
type Text = readonly [field: string, subject: string, text: string | undefined, remedy: string]

const USE_LITERAL_REMEDY = 'write the value itself'
const REDIRECT_RULE_REMEDY =
  "keepPath (--keep-path) appends the path; for captures, use a rule: raft-nginx redirect set '~PATTERN' TARGET --host NAME"
/** These fields are prose or opaque values, in which `$5` may be a price. */
const FREE_TEXT = /^(?:respond|headers|requestHeaders|params)\./

export const VARIABLE_CHECK: SiteCheck = {
  reason: 'NGINX_VARIABLE',
  severity: 'inform',
  isLoss: (change, { field = '' }) =>
    /(?:^|\.)(?:redirect|directory)$/.test(field) && versionsAt(change, field).old !== undefined,
  check: inEachLocation(function* (location) {
    for (const [field, subject, text = '', remedy] of textsOf(location)) {
      const capture = captureIn(text, field, location)
      if (capture !== undefined)
        yield {
          field,
          message: `${subject} has the text ${capture}, which is not replaced: only a rewrite has captures`,
          remedy: field === 'redirect' ? REDIRECT_RULE_REMEDY : USE_LITERAL_REMEDY,
        }
      const [, name] = VARIABLE.exec(text) ?? []
      if (name === undefined) continue
      yield {
        field,
        message: `${subject} has the text $${name}, which is not replaced: site options do not support nginx variables`,
        remedy,
      }
    }
  }),
}

/** Returns the first reference to a capture, by number or by a name from the location's pattern. */
function captureIn(
  text: string,
  field: string,
  { pattern = '' }: SpecLocation,
): string | undefined {
  if (FREE_TEXT.test(field) && !pattern.includes('(')) return undefined
  const references = [...text.matchAll(/\$\{?([1-9](?!\d)|[a-z_]\w*)\}?/gi)]
  const isCapture = (name = ''): boolean => /^\d/.test(name) || pattern.includes(`<${name}>`)
  return references.find(([, name]) => isCapture(name))?.[0]
}

/** Returns all texts of a location in which users may try a variable. */
function textsOf(location: SpecLocation): Text[] {
  const entries = (
    field: 'headers' | 'requestHeaders' | 'params' | 'errorPages' | 'rewriteLocation',
    noun: string,
    remedy: string,
  ): Text[] =>
    Object.entries(location[field] ?? {}).map(([name, text]) => [
      `${field}.${name}`,
      `${noun} ${name}`,
      field === 'rewriteLocation' ? `${name} ${text}` : text,
      remedy,
    ])
  const { service } = location.access ?? {}
  return [
    ['redirect', 'the redirect', location.redirect, 'keepPath (--keep-path) appends the path'],
    ['directory', 'the directory', location.directory, USE_LITERAL_REMEDY],
    ['phpRoot', 'the directory for php-fpm', location.phpRoot, USE_LITERAL_REMEDY],
    ['fallback', 'the fallback', location.fallback, USE_LITERAL_REMEDY],
    ['respond.body', 'the body', location.respond?.body, USE_LITERAL_REMEDY],
    ['access.service.url', 'the URL', service?.url, 'the service gets the URL in X-Original-URL'],
    ['access.service.signIn', 'the URL', service?.signIn, 'the URL of the request is appended'],
    ...entries('headers', 'the header', 'headersFrom (--header-from) offers values of the request'),
    ...entries(
      'requestHeaders',
      'the request header',
      'the forwarding headers are set automatically, and requestHeadersFrom (--request-header-from) offers other values',
    ),
    ...entries(
      'params',
      'the parameter',
      'remove it: the standard parameters, such as SCRIPT_FILENAME, are set automatically',
    ),
    ...entries('errorPages', 'the error page for', USE_LITERAL_REMEDY),
    ...entries(
      'rewriteLocation',
      'the replacement of',
      "a value that begins with / keeps the visitor's host",
    ),
  ]
}
