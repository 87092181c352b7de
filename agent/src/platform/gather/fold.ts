/** A topic for questions that most edges answer alike: 1,000 equal responses arrive as one value with 1,000 names. */
import type { Topic } from './tree.ts'

/** Each distinct value with the edges that have it, the most frequent first. */
export type Folded<Value> = readonly { readonly value: Value; readonly names: readonly string[] }[]

export interface FoldedTopic<Question, Value>
  extends Pick<Topic<Question, Value>, 'name' | 'question' | 'own'> {
  /** Checks the value of one edge. Values are equal if their JSON is. @throws if it is malformed */
  value(json: unknown): Value
}

/** @param self the name of this host */
export function folded<Question, Value>(
  self: string,
  topic: FoldedTopic<Question, Value>,
): Topic<Question, Folded<Value>> {
  return {
    name: topic.name,
    question: json => topic.question(json),
    own: async (question, withinMs) => [
      { value: await topic.own(question, withinMs), names: [self] },
    ],
    parse: (json, names) => {
      const unused = new Set(names)
      const groups = (json as Folded<unknown>).map(group => {
        if (group.names.length === 0 || !group.names.every(name => unused.delete(name))) {
          throw new Error('the response names an edge twice, or one that it does not speak for')
        }
        return { value: topic.value(group.value), names: group.names }
      })
      if (unused.size > 0) throw new Error('the response leaves out an edge that it speaks for')
      return groups
    },
    merge: mergeFolded,
  }
}

function mergeFolded<Value>(answers: readonly Folded<Value>[]): Folded<Value> {
  const groups = new Map<string, { value: Value; names: string[] }>()
  for (const { value, names } of answers.flat()) {
    const json = JSON.stringify(value)
    const group = groups.get(json) ?? { value, names: [] }
    groups.set(json, group)
    for (const name of names) group.names.push(name)
  }
  for (const { names } of groups.values()) names.sort()
  return [...groups.values()].sort((a, b) => b.names.length - a.names.length)
}
