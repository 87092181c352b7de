/**
 * Decides which certificate a site needs: for which names, from which CA, and in which record of
 * the store. If an operator's certificate already covers a host name, the site needs no certificate
 * of its own for that name. For the remaining names, a certificate is ordered from an ACME CA, or
 * from the internal CA if no public CA can certify them. This file does no I/O;
 * `site-certificates.ts` has the overview.
 *
 * The "operator's certificates" are those from `cert add` and `cert import`, as opposed to those
 * that sites have asked for. In a stored record, `wanted` says what to order, and `wanted.site`
 * names the site that has asked. `issued` is the current certificate. A CA is identified by
 * `directory`: the URL of its ACME directory, or `INTERNAL_CA`.
 */
import { isIP } from 'node:net'
import type { SiteTls } from '../../model/sites/certificate.ts'
import { bestCertificateByHost, certificateForHost } from '../choice.ts'
import { defaultDirectory, isPublicCa, isStaging } from '../staging.ts'
import {
  type Certificate,
  INTERNAL_CA,
  type IssuedCertificate,
  type State,
  type WantedCertificate,
} from '../store.ts'

/**
 * Matches the host names that no public CA certifies: names without a dot, the reserved domains of
 * RFC 6761, 6762 and 8375, `.internal`, and common private domains such as `.lan`.
 */
const INTERNAL =
  /^[^.]+$|\.(example|test|localhost|invalid|internal|local|home\.arpa|lan|home|corp)$/

export function isInternalName(name: string): boolean {
  return isIP(name) !== 0 || INTERNAL.test(name)
}

export interface CertificateNeed {
  /** The site's host names, and also its IP addresses if the internal CA is to certify them. */
  readonly names: readonly string[]
  /**
   * An ACME directory or `INTERNAL_CA`, or null if the site uses only certificates that an operator
   * has stored.
   */
  readonly directory: string | null
  /**
   * What to order: the names that no operator's certificate covers, and the settings. It is null if
   * all names are covered, or if `directory` is null.
   */
  readonly wanted: WantedCertificate | null
  /**
   * The name under which the certificate is stored, which is one of the site's names. It is null if
   * nothing is to be ordered, or if every name that could be used is already taken by an operator's
   * certificate.
   */
  readonly key: string | null
}

type ValidCertificate = IssuedCertificate & { readonly record: Certificate }

/**
 * Whether an operator has imported or ordered the certificate. Sites use such a certificate, but
 * never change it.
 */
export function isOperatorManaged({ wanted, issued }: Certificate): boolean {
  return wanted === null ? issued?.origin === 'imported' : wanted.site === undefined
}

/** Looks up the certificates in one state of the store by host name, as of the time `now`. */
export class CertificateIndex {
  readonly state: State
  readonly now: number
  /** The certificates that sites have asked for, by site id. */
  readonly owned = new Map<string, Certificate>()
  /**
   * The best valid certificate for each host name. `#served` chooses among all certificates.
   * `#withoutLeftOvers` ignores the "leftovers": certificates that were ordered for a site which no
   * longer requests them. `#operatorCertificates` chooses only among the operator's certificates.
   */
  readonly #served: ReadonlyMap<string, ValidCertificate>
  readonly #withoutLeftOvers: ReadonlyMap<string, ValidCertificate>
  readonly #operatorCertificates: ReadonlyMap<string, ValidCertificate>
  readonly #operatorOrders = new Map<string, Certificate>()

  constructor(state: State, now: number) {
    this.state = state
    this.now = now
    const valid: ValidCertificate[] = []
    for (const record of state.certificates.values()) {
      const { wanted, issued } = record
      if (issued !== null && issued.notAfter > now) valid.push({ ...issued, record })
      if (wanted?.site !== undefined) this.owned.set(wanted.site, record)
      else for (const name of wanted?.names ?? []) this.#operatorOrders.set(name, record)
    }

    const current = valid.filter(({ record }) => !record.isLeftOver)
    const ofOperators = valid.filter(({ record }) => isOperatorManaged(record))
    this.#served = bestCertificateByHost(valid, now)
    this.#withoutLeftOvers = bestCertificateByHost(current, now)
    this.#operatorCertificates = bestCertificateByHost(ofOperators, now)
  }

  /** Returns the valid certificate that visitors get for a name. */
  served(name: string): ValidCertificate | undefined {
    return certificateForHost(this.#served, name)
  }

  /**
   * Whether the name has a valid certificate that is not a leftover. A leftover was ordered for a
   * site that no longer requests it.
   */
  isCovered(name: string): boolean {
    return certificateForHost(this.#withoutLeftOvers, name) !== undefined
  }

  /** Returns an operator's valid certificate for a name. */
  operatorCertificate(name: string): Certificate | undefined {
    return certificateForHost(this.#operatorCertificates, name)?.record
  }

  /** Returns an operator's order for exactly this name, whether or not it has succeeded. */
  operatorOrder(name: string): Certificate | undefined {
    return this.#operatorOrders.get(name)
  }
}

/** Returns all names of a site. Its id is its first name. */
export function allSiteNames(id: string, { aliases = [] }: SiteTls): string[] {
  return [...new Set([id, ...aliases])]
}

/** Returns the certificate that the site with this id needs. */
export function certificateNeedOf(
  index: CertificateIndex,
  id: string,
  site: SiteTls,
): CertificateNeed {
  const allNames = allSiteNames(id, site)
  const hosts = allNames.filter(name => isIP(name) === 0)
  // With `--tls imported`, the site uses only the operator's certificates, and orders nothing.
  if (site.tls === 'off' || site.tls === 'imported')
    return { names: hosts, directory: null, wanted: null, key: null }

  const isUncovered = (name: string) =>
    !index.operatorCertificate(name) && !index.operatorOrder(name)
  const uncoveredHosts = hosts.filter(isUncovered)
  // Clients send no SNI for an IP address. So if operators' certificates cover all host names, the
  // site's addresses get no certificate of their own.
  const namesToCertify =
    uncoveredHosts.length === 0 && hosts.length > 0 ? [] : allNames.filter(isUncovered)

  const candidates = uncoveredHosts.length > 0 ? uncoveredHosts : namesToCertify
  const recordName = recordNameFor(index, id, candidates)
  const earlier = index.state.certificates.get(recordName ?? '')
  const directory = chooseDirectory(index.state, site, namesToCertify, earlier)

  // Only the internal CA certifies IP addresses.
  const wantedNames = directory === INTERNAL_CA ? namesToCertify : uncoveredHosts
  const dns = directory !== INTERNAL_CA && (site.acme?.dns ?? false)
  const settings = { directory, dns, keyType: 'ecdsa', profile: null } as const
  return {
    names: [...new Set([...hosts, ...wantedNames])],
    directory,
    wanted: wantedNames.length > 0 ? { names: wantedNames, settings, list: null, site: id } : null,
    key: recordName,
  }
}

/**
 * Chooses the name under which a site's certificate is stored. The first choice is the name that
 * the certificate has now. The second choice is a name with an existing record that may be reused:
 * the record is not an operator's, or is an expired import. The third choice is a name without a
 * record. Returns null if every name is taken by an operator's certificate. Two sites never choose
 * the same name, because they share no host name.
 */
function recordNameFor(
  { state, owned, now }: CertificateIndex,
  id: string,
  names: readonly string[],
): string | null {
  const ownName = owned.get(id)?.name
  if (ownName !== undefined && names.includes(ownName)) return ownName
  const isUnused = (name: string): boolean => {
    const record = state.certificates.get(name)
    if (record === undefined) return false
    return !isOperatorManaged(record) || (!record.wanted && (record.issued?.notAfter ?? 0) <= now)
  }
  return names.find(isUnused) ?? names.find(name => !state.certificates.has(name)) ?? null
}

/**
 * Chooses the CA for a site. A site keeps its CA when the cluster's default CA changes, because the
 * site's clients may trust only the earlier CA. A staging CA (a test CA) is not kept. With
 * `--tls auto`, internal names go to the internal CA, unless the site's CA is a private ACME CA.
 */
function chooseDirectory(
  state: State,
  { tls = 'auto', acme }: SiteTls,
  names: readonly string[],
  earlier: Certificate | undefined,
): string {
  if (tls === 'internal') return INTERNAL_CA
  const mayUseOwnCa = tls === 'auto' && names.every(isInternalName)
  const hasOnlyAddresses = names.length > 0 && names.every(name => isIP(name) !== 0)

  const earlierCa = earlier?.wanted?.settings.directory ?? earlier?.issued?.directory
  const keepsEarlierCa =
    earlierCa === INTERNAL_CA ? mayUseOwnCa : earlierCa !== undefined && !isStaging(earlierCa)
  const directory =
    acme?.directory ?? (keepsEarlierCa ? earlierCa : undefined) ?? defaultDirectory(state)
  return mayUseOwnCa && (isPublicCa(directory) || hasOnlyAddresses) ? INTERNAL_CA : directory
}
