/**
 * Labels of gateways, and groups by label. Both are rules, so they have history and change without a restart:
 *
 *     gateway/node3    {"labels":{"region":"eu","tier":"edge"}}
 *     group/europe     {"select":{"region":"eu"}}
 *     deny/192.0.2.7   {"group":"europe"}
 *
 * A selector only names labels that must be there. So a gateway whose labels have not arrived is in no group.
 * Imports nothing, so that the page can use it.
 */

export const GATEWAY_KIND = 'gateway'
export const GROUP_KIND = 'group'
/** In place of a group's name: the rule is not limited. */
export const ALL_GATEWAYS = 'all'

export type Labels = Readonly<Record<string, string>>

export function selects(select: Labels, labels: Labels): boolean {
  return Object.entries(select).every(([name, value]) => labels[name] === value)
}

/** Such as `region=eu tier=edge`. */
export function labelText(labels: Labels): string {
  return Object.entries(labels)
    .map(([name, value]) => `${name}=${value}`)
    .join(' ')
}

export function isMembershipKind(kind: string): boolean {
  return kind === GATEWAY_KIND || kind === GROUP_KIND
}

/** A rule before or after a change; missing if there is none. */
export type RuleVersion = { readonly group?: string | undefined } | null | undefined

/** The members that a change concerns. Without any version of a rule that is all of them. */
export function membersFor<Member extends { readonly groups?: readonly string[] | undefined }>(
  members: readonly Member[],
  versions: readonly RuleVersion[],
): readonly Member[] {
  // A command asks at each poll, and an import has many versions.
  if (versions.some(rule => rule && rule.group === undefined)) return members
  const wanted = new Set(versions.flatMap(rule => rule?.group ?? []))
  if (wanted.size === 0) return members
  return members.filter(({ groups = [] }) => groups.some(group => wanted.has(group)))
}
