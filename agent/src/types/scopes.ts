/**
 * The scopes of a token: the rules and certificates that it may change, each as `KIND:NAME`. Imports nothing, so that the
 * page can use it.
 *
 *     pool:shop   ban:fail2ban.*   limit:api-*    a final * stands for any rest
 *     site:shop.example   cert:*.shop.example     host names; *.NAME stands for all names below NAME
 *
 * `changes/plan/rights.ts` says which scopes a rule needs, and `sites/certificates/guards.ts` a certificate.
 */

export const HOST_SCOPES: readonly string[] = ['site', 'cert']
/** `deploy:NAME` names a state machine, and gives no right on anything else: see `machines/agent/rights.ts`. */
export const DEPLOY_SCOPE = 'deploy'

export function splitScope(scope: string): readonly [kind: string, name: string] {
  const [, kind = '', name = ''] = /^([^:]*):(.*)$/s.exec(scope) ?? []
  return [kind, name]
}

export type SiteOfPool = (pool: string) => string | undefined

export class Scopes {
  readonly list: readonly string[]
  readonly #names = new Map<string, string[]>()
  readonly #siteOfPool: SiteOfPool | undefined

  /** @param siteOfPool with it, `site:HOST` is also `pool:NAME` for the site's own pools */
  constructor(list: readonly string[], siteOfPool?: SiteOfPool) {
    this.list = list
    this.#siteOfPool = siteOfPool
    for (const [kind, name] of list.map(splitScope))
      this.#names.set(kind, [...(this.#names.get(kind) ?? []), name])
  }

  hasKind(kind: string): boolean {
    return this.#names.has(kind) || (kind === 'pool' && this.#names.has('site'))
  }

  covers(kind: string, name: string): boolean {
    const site = kind === 'pool' ? this.#siteOfPool?.(name) : undefined
    if (site !== undefined && this.covers('site', site)) return true
    const matches = HOST_SCOPES.includes(kind) ? matchesHost : matchesName
    return this.#names.get(kind)?.some(own => own === name || matches(own, name)) ?? false
  }

  /** Whether a certificate may have this name. */
  certifies(host: string): boolean {
    return HOST_SCOPES.some(kind => this.covers(kind, host))
  }

  /** Why a certificate with these names is refused; null if it is not. */
  lackForCertificate(names: readonly string[]): string | null {
    const missing = names.find(name => !this.certifies(name))
    return missing === undefined ? null : this.lacking(`site:${missing} or cert:${missing}`)
  }

  /** The message of a refusal. @param lack what the request needs, such as `pool:shop` */
  lacking(lack: string): string {
    const own = this.list.length === 0 ? '' : `; it has ${this.list.join(' ')}`
    return `Permission denied: this token lacks ${lack}${own}`
  }
}

function matchesName(own: string, name: string): boolean {
  return own.endsWith('*') && name.startsWith(own.slice(0, -1))
}

function matchesHost(own: string, host: string): boolean {
  return own.startsWith('*') && host.endsWith(own.slice(1))
}

/** Begins the secret of a token that is made with scopes, so that it is still known as one after it was revoked. */
export const SCOPED_MARK = 'lim_'
