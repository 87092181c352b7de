/**
 * Parsers for the options of `site logs`. A value that can match no request is refused, because the
 * empty result would look like a site without failures.
 */
import { isIP } from 'node:net'
import { InvalidArgumentError } from 'commander'
import { parseHostPort } from '../../../lib/os/sockets.ts'
import { parseDuration } from '../../../lib/pure/duration.ts'
import { normalAddress } from '../../../nginx/config/listen.ts'
import { REQUESTS_MAX, STATUS_FILTER, STATUS_FILTER_HINT } from '../../model/traffic/requests.ts'
import { withoutParameters } from '../collect/plain.ts'

export function parseStatus(text: string): string {
  const list = text.toLowerCase().replace(/\s*,\s*/g, ',')
  if (STATUS_FILTER.test(list)) return list
  throw new InvalidArgumentError(`It ${STATUS_FILTER_HINT}.`)
}

export function parsePath(text: string): string {
  if (text.startsWith('/') && !text.includes('?') && withoutParameters(text) === text) return text
  throw new InvalidArgumentError('It must begin with /, and have no query or parameters.')
}

export function parseClient(text: string): string {
  if (isIP(text) !== 0) return normalAddress(text)
  throw new InvalidArgumentError('It must be one IP address, such as 203.0.113.9.')
}

export function parseBackend(text: string): string {
  if (text.startsWith('unix:/')) return text
  const server = parseHostPort(text)
  const host = server?.host || '127.0.0.1'
  if (server === null || isIP(host) === 0)
    throw new InvalidArgumentError('It must be IP:PORT, :PORT or unix:/PATH.')
  return `${isIP(host) === 6 ? `[${normalAddress(host)}]` : host}:${server.port}`
}

/** @returns seconds */
export function parseSince(text: string): number {
  const ms = parseDuration(text)
  if (ms !== null && ms > 0) return ms / 1000
  throw new InvalidArgumentError('It must be a duration, such as 30s, 10m or 2h.')
}

export function parseLines(text: string): number {
  if (/^\d{1,9}$/.test(text) && Number(text) <= REQUESTS_MAX) return Number(text)
  throw new InvalidArgumentError(`It must be a whole number up to ${REQUESTS_MAX}.`)
}
