/**
 * Lists the unix sockets of the sites' FastCGI and uwsgi backends. Whoever opens such a socket can
 * run code as the backend's user, so the sandbox of modules hides them.
 */
import type { RuleBook } from '../changes/rule-book.ts'
import type { RuleView } from '../model/rules/kind.ts'
import { socketPathOf } from './addresses.ts'
import { POOL } from './kinds.ts'
import { changesChecks, SiteRequests } from './site-requests.ts'
import { backendsOfPool } from './status.ts'

/** Returns a function that gives the current paths, or null until the rules have been read. */
export function followCgiSockets(book: RuleBook): () => readonly string[] | null {
  let isRead = false
  let paths: string[] | null = null
  const markRead = (): void => {
    isRead = true
  }
  // After a failure, the rules arrive as a change.
  book.current().then(markRead, markRead)
  book.onChange(kinds => {
    if (changesChecks(kinds)) paths = null
  })
  return () => {
    if (isRead) paths ??= cgiSocketsOf(book)
    return paths
  }
}

function cgiSocketsOf(rules: RuleView): string[] {
  const sites = new SiteRequests(rules)
  const paths = [...rules.all(POOL).keys()].flatMap(name => {
    const sockets = backendsOfPool(rules, name).flatMap(
      ({ address }) => socketPathOf(address ?? '') ?? [],
    )
    return sockets.length > 0 && sites.hasCgiSite(name) ? sockets : []
  })
  return [...new Set(paths)]
}
