/**
 * Formats the output of the `raft-nginx cert` commands: the table of `cert list`, and the lines
 * that say what `cert add` and `cert import` have changed.
 */

import { did } from '../../../cli/changes.ts'
import { type Context, formatTable, joinLines } from '../../../cli/context.ts'
import { firstLines, namesText } from '../../../lib/pure/format.ts'
import { reasonLines } from '../../../types/gateways/progress-text.ts'
import type { CertificateInfo, CertificateList } from '../api-types.ts'
import { servedText } from '../served-text.ts'

const HEAD = ['names', 'state', 'issuer', 'days left', 'next order', 'served by']
const NAMES_SHOWN = 4
const REASONS_SHOWN = 10

/** Formats the certificates as a table, followed by everything that needs attention. */
export function listText(list: CertificateList): string {
  const { certificates, gateways, lists, revocations = [] } = list
  const table =
    certificates.length === 0 ? 'no certificates' : formatTable([HEAD, ...certificates.map(rowOf)])
  const errors = certificates
    .filter(({ error }) => error !== null)
    .map(({ name, error }) => `${name}: ${error}`)
  const unrevoked = revocations
    .filter(({ state }) => state !== 'revoked')
    .map(({ name, serial, state, error }) => {
      const yet = state === 'waiting' ? ' yet' : ''
      return `${name}: serial ${serial} is not revoked${yet}${error ? `: ${error}` : ''}`
    })
  const gatewayProblems = gateways
    .filter(({ problem }) => problem !== null)
    .map(({ node, problem }) => `${node}: ${problem}`)

  return [
    table,
    ...errors,
    ...unrevoked,
    ...gatewayProblems,
    ...edgeLines(certificates),
    // `lists` are the keys of `cert add --from-key`, whose values list host names.
    ...lists.map(({ key, faults }) =>
      joinLines([`following the key ${key}`, ...faults.map(fault => `  ${fault}`)]),
    ),
  ].join('\n')
}

/**
 * Says why edges lack certificates, and which certificates no edge gets because no site uses them.
 */
function edgeLines(certificates: readonly CertificateInfo[]): string[] {
  // `edges.lacks` has the reasons, and `edges.of` counts the edges that should serve a certificate.
  const reasons = new Set(certificates.flatMap(({ edges }) => reasonLines(edges?.lacks ?? [])))
  const unused = certificates
    .filter(({ edges }) => edges?.hasSite === false && edges.of === 0)
    .map(({ name }) => name)
  const hint = `no edge gets ${namesText(unused)}, which no site uses. For servers of your own on an edge: raft-nginx gateway label EDGE certificates=without-site`
  return [...[...reasons].slice(0, REASONS_SHOWN), ...(unused.length > 0 ? [hint] : [])]
}

/**
 * Returns warning lines for an import that replaces a certificate: the new certificate may cover
 * fewer names than the old one, and may no longer be renewed.
 */
export function lossesText(before: CertificateInfo, after: CertificateInfo): string {
  const isCovered = (name: string) =>
    after.names.includes(name) || after.names.includes(name.replace(/^[^.]+/, '*'))
  const lost = before.names.filter(name => !isCovered(name))
  const losses = [
    lost.length > 0 && `no longer covers ${lost.join(', ')}`,
    before.nextOrder !== null &&
      after.nextOrder === null &&
      'is no longer renewed, unless a key lists it or you run "cert add" again',
  ]
  return losses.map(loss => (loss ? `warning: ${after.name} ${loss}\n` : '')).join('')
}

/** Returns a line such as `ordered a certificate for shop.example`. */
export function orderText(
  context: Context,
  names: readonly string[],
  old: CertificateInfo | undefined,
): string {
  const replaced = old?.serial ? `, to replace the one for ${old.names.join(' ')}` : ''
  return `${did(context, 'order')} a certificate for ${names.join(' ')}${replaced}`
}

/** Returns a line such as `imported a certificate for shop.example, valid until 2030-01-31`. */
export function importText(
  context: Context,
  old: CertificateInfo | undefined,
  { names, serial, expires }: Pick<CertificateInfo, 'names' | 'serial' | 'expires'>,
): string {
  const what = `certificate for ${names.join(' ')}, valid until ${expires?.slice(0, 10)}`
  // A certificate without an ACME directory is not renewed, so importing it again changes nothing.
  if (old?.serial === serial && old.expires === expires && old.directory === null)
    return `unchanged: the ${what}`
  const replaced = old?.expires
    ? `, in place of one that is valid until ${old.expires.slice(0, 10)}`
    : ''
  return `${did(context, 'import')} a ${what}${replaced}`
}

function rowOf(certificate: CertificateInfo): string[] {
  const { names, state, issuer, daysLeft, ordering, nextOrder } = certificate
  const planned = nextOrder === null ? 'never' : `${nextOrder.slice(0, 16)}Z`
  return [
    firstLines(names, NAMES_SHOWN).join(' '),
    state,
    issuer ?? '-',
    String(daysLeft ?? '-'),
    ordering ? 'now' : planned,
    servedText(certificate, ' ') || '-',
  ]
}
