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
/** Of one gateway, and of one selector. */
export const LABELS_MAX = 32
/** For names and values of labels. */
export const LABEL_WORD = /^[A-Za-z0-9][\w.-]{0,62}$/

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

/** @param words each `NAME=VALUE` @throws Error */
export function parseLabels(words: readonly string[]): Labels {
  const labels = new Map<string, string>()
  for (const word of words) {
    const [, name = '', value = ''] = /^([^=]*)=(.*)$/.exec(word) ?? []
    if (!LABEL_WORD.test(name) || !LABEL_WORD.test(value))
      throw new Error(
        `${JSON.stringify(word)} is no label: write NAME=VALUE, each 1 to 63 letters, digits, dots, dashes or underscores, such as region=eu`,
      )
    if ((labels.get(name) ?? value) !== value) throw new Error(`the label ${name} has two values`)
    labels.set(name, value)
  }
  if (labels.size > LABELS_MAX) throw new Error(`at most ${LABELS_MAX} labels are allowed`)
  return Object.fromEntries(labels)
}

export function isMembershipKind(kind: string): boolean {
  return kind === GATEWAY_KIND || kind === GROUP_KIND
}
