/**
 * Decides which edge gets the private key of which certificate. It gets only the keys of the sites
 * that it serves, so that a stolen edge reveals no other keys. `sharer.ts` has the overview; this
 * file does no I/O.
 *
 * An "audience" is a named set of edges: a gateway group, all edges, or the edges with the label
 * `certificates=without-site`. An edge gets a certificate if the edge belongs to one of the
 * certificate's audiences.
 */

import { ALL_GATEWAYS, type Labels, selects } from '../../../types/rules/groups.ts'
import { machinesOf } from '../../model/sites/machines.ts'
import type { Site } from '../../model/sites/site.ts'
import { bestCertificateByHost, certificateForHost } from '../choice.ts'
import { allSiteNames } from '../sites/needs.ts'
import { issuedCertificates, type State } from '../store.ts'

/**
 * The audience for certificates that no site uses. No gateway group can have this name. The name is
 * stored in records, so it must not change.
 */
export const WITHOUT_SITE = 'without site'
const WITHOUT_SITE_LABEL: Labels = { certificates: 'without-site' }

/** Says which gateways serve which sites, as the stored rules define it. */
export interface Placement {
  /**
   * Pairs of id and site. During a rollout a site occurs twice: in its stored and in its new
   * version.
   */
  readonly sites: readonly (readonly [
    string,
    Pick<Site, 'aliases' | 'tls' | 'group' | 'machine' | 'access' | 'paths'>,
  ])[]
  /** The selector of each group: the labels that a gateway must have to belong to the group. */
  readonly groups: ReadonlyMap<string, Labels>
  /** The labels of each gateway. */
  readonly labels: ReadonlyMap<string, Labels>
}

/** Returns the audiences that an edge belongs to, by its labels. */
export function audiencesOfEdge({ groups, labels }: Placement, edge: string): string[] {
  const edgeLabels = labels.get(edge) ?? {}
  // Each entry is an audience with its selector. The empty selector matches every edge.
  const all = [[ALL_GATEWAYS, {}], [WITHOUT_SITE, WITHOUT_SITE_LABEL], ...groups] as const
  return all.filter(([, selector]) => selects(selector, edgeLabels)).map(([name]) => name)
}

/**
 * Returns the sorted audiences of each issued certificate, by the certificate's name. They are the
 * gateway groups of the sites whose visitors get that certificate.
 */
export function audiencesOfCertificates(
  { sites }: Placement,
  state: State,
  now: number,
): Map<string, string[]> {
  const issued = issuedCertificates(state)
  // `certificateForHost(chosen, host)` returns the certificate that visitors of that host name get.
  const chosen = bestCertificateByHost(issued, now)

  const groupsByCertificate = new Map(issued.map(({ name }) => [name, new Set<string>()]))
  for (const [id, site] of sites) {
    for (const host of site.tls === 'off' ? [] : allSiteNames(id, site))
      groupsByCertificate
        .get(certificateForHost(chosen, host)?.name ?? '')
        ?.add(site.group ?? ALL_GATEWAYS)
  }

  const audiencesOf = (groups: ReadonlySet<string>) =>
    groups.size === 0 ? [WITHOUT_SITE] : audiencesOfGroups(groups)
  return new Map([...groupsByCertificate].map(([name, groups]) => [name, audiencesOf(groups)]))
}

/** Returns the sorted audiences of a state machine's secrets: the gateway groups of the sites that name the machine. */
export function audiencesOfMachine({ sites }: Placement, name: string): string[] {
  const groups = sites
    .filter(([, site]) => [site, ...(site.paths ?? [])].flatMap(machinesOf).includes(name))
    .map(([, { group }]) => group ?? ALL_GATEWAYS)
  return audiencesOfGroups(new Set(groups))
}

function audiencesOfGroups(groups: ReadonlySet<string>): string[] {
  return groups.has(ALL_GATEWAYS) ? [ALL_GATEWAYS] : [...groups].sort()
}

/** Returns the edges that would lose one of a site's certificates if the site were removed. */
export function edgesLosingCertificate(
  placement: Placement,
  state: State,
  removal: { readonly id: string; readonly edges: readonly string[]; readonly now: number },
): string[] {
  const { id, edges, now } = removal
  const audiencesWith = (sites: Placement['sites']) =>
    audiencesOfCertificates({ ...placement, sites }, state, now)
  const forThisSite = audiencesWith(placement.sites.filter(([other]) => other === id))
  const afterRemoval = audiencesWith(placement.sites.filter(([other]) => other !== id))
  const certificatesOfSite = [...forThisSite].filter(
    ([, audiences]) => !audiences.includes(WITHOUT_SITE),
  )

  return edges.filter(edge => {
    const edgeAudiences = audiencesOfEdge(placement, edge)
    const includesEdge = (audiences: readonly string[] = []) =>
      audiences.some(audience => edgeAudiences.includes(audience))
    return certificatesOfSite.some(
      ([name, audiences]) => includesEdge(audiences) && !includesEdge(afterRemoval.get(name)),
    )
  })
}
