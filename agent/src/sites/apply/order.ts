/**
 * Numbers the rules of a file for `raft-nginx apply` whose order matters, such as redirects and
 * headers. nginx tries rules by ascending `order`. The file's rules must follow the order of the
 * file, and should move as little as possible relative to the rules that are not in the file.
 *
 * For example, if `a` and `b` are stored with the orders 10 and 20, a file that lists `b`, `new`,
 * `a` gives them 10, 11 and 20.
 */
import type { StoredEntry } from './declared.ts'

export function orderOf({ rule: { order = 0 } }: StoredEntry): number {
  return Number(order)
}

/** Compares rules by the order in which nginx tries them. */
export function byOrder(a: StoredEntry, b: StoredEntry): number {
  return orderOf(a) - orderOf(b) || (a.id < b.id ? -1 : 1)
}

/**
 * Returns the `order` for each rule of the file. The `order` numbers of those rules that are
 * already stored, called slots here, are reused: the first such rule in the file gets the lowest
 * slot, and so on. A new rule comes right after its predecessor in the file.
 * @param ids the ids in the order of the file
 * @param defaultOrder the order that a rule gets if it is added now
 */
export function assignOrders(
  ids: readonly string[],
  stored: ReadonlyMap<string, StoredEntry>,
  defaultOrder: number,
): Map<string, number> {
  const existing = ids.flatMap(id => stored.get(id) ?? [])
  const slots = [...existing].sort(byOrder)
  const afterAllRules = [...stored.values()].reduce(
    (last, entry) => Math.max(last, orderOf(entry) + 1),
    defaultOrder,
  )
  const orders = new Map<string, number>()

  // `next` is the lowest order that the next rule may get. It starts low enough to leave room for
  // the new rules that come before the first existing one.
  let next = slots[0] ? orderOf(slots[0]) - ids.findIndex(id => stored.has(id)) : afterAllRules
  let usedSlots = 0
  let previousId = ''
  for (const id of ids) {
    const slot = stored.has(id) ? slots[usedSlots++] : undefined
    // Two stored rules may have the same order. If neither of them moves, both keep that order, so
    // that an unchanged file writes nothing.
    const isTie =
      slot?.id === id && orderOf(slot) === next - 1 && previousId === slots[usedSlots - 2]?.id
    const order = isTie ? next - 1 : Math.max(next, slot ? orderOf(slot) : next)
    orders.set(id, order)
    next = order + 1
    previousId = id
  }
  return orders
}
