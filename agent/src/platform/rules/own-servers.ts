/** What `explain` is told about the operator's own servers. The compiler reads it off `nginx -T`. */
import { z } from 'zod'
import { called, type Line, linesOf, portOf, Sites, snippetOf, stepOf, within } from './sites.ts'

/** As JSON. A report of the compiler has other things too. */
const BYTES_MAX = 512 * 1024

const ownLocation = z.object({
  /** the arguments of `location` */
  words: z.array(z.string()),
  place: z.string(),
  /** value of `$raft_pool`; null: it uses no pool */
  pool: z.string().nullable(),
  /** It has lines that may send the request elsewhere. */
  isIntricate: z.boolean(),
})

export const ownServer = z.object({
  /** `file:line` */
  place: z.string(),
  listens: z.array(z.object({ port: z.int(), isTls: z.boolean(), isDefault: z.boolean() })),
  names: z.array(z.string()),
  /** the kinds of rules that it applies, in this order; `all` for rules.conf */
  steps: z.array(z.string()),
  answersChallenges: z.boolean(),
  /** of its `ssl_certificate`; null: the store's */
  certificateFile: z.string().nullable(),
  rejectsHandshakes: z.boolean(),
  hasFallback: z.boolean(),
  isIntricate: z.boolean(),
  locations: z.array(ownLocation),
})

export type OwnServer = z.infer<typeof ownServer>
export type OwnLocation = z.infer<typeof ownLocation>

/** In the order of the configuration. Undefined: there are too many. @param dump output of `nginx -T` */
export function ownServersOf(dump: string): OwnServer[] | undefined {
  const sites = new Sites(dump)
  const all = sites.allServers.map(server => describe(sites, server))
  const lean = all.map(server => ({ ...server, locations: [], isIntricate: true }))
  return [all, lean].find(each => JSON.stringify(each).length <= BYTES_MAX)
}

function describe(sites: Sites, server: Line): OwnServer {
  const lines = linesOf(server)
  const listens = called(lines, 'listen').map(line => ({
    port: Number(portOf(line)),
    isTls: line.args.includes('ssl'),
    isDefault: line.args.some(word => /^default(_server)?$/.test(word)),
  }))
  const [file] = called(lines, 'ssl_certificate').map(({ args }) => args[0] ?? '')
  return {
    place: sites.placeOf(server),
    listens: listens.length > 0 ? listens : [{ port: 80, isTls: false, isDefault: false }],
    names: called(lines, 'server_name').flatMap(({ args }) => args),
    steps: lines.flatMap(line => stepOf(line) ?? []),
    answersChallenges: lines.some(line => snippetOf(line) === 'acme-challenge'),
    certificateFile: file === undefined || /\$raft_|raft-compiled\//.test(file) ? null : file,
    rejectsHandshakes: called(lines, 'ssl_reject_handshake')[0]?.args[0] === 'on',
    hasFallback: lastSet(within(server), '$raft_pool_fallback') !== undefined,
    isIntricate: isIntricate(lines, ['if', 'rewrite', 'return']),
    locations: called(lines, 'location').map(location => {
      const own = linesOf(location)
      const hasPool = own.some(line => snippetOf(line)?.startsWith('pool'))
      return {
        words: [...location.args],
        place: sites.placeOf(location),
        pool: (hasPool && lastSet([...lines, ...own], '$raft_pool')) || null,
        isIntricate: isIntricate(own, ['if', 'rewrite', 'return', 'location', 'try_files', 'deny']),
      }
    }),
  }
}

function isIntricate(lines: readonly Line[], names: readonly string[]): boolean {
  return lines.some(({ name }) => names.includes(name) || name.startsWith('auth_'))
}

function lastSet(lines: readonly Line[], variable: string): string | undefined {
  return called(lines, 'set').findLast(({ args }) => args[0] === variable)?.args[1]
}
