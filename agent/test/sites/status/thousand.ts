/** A member and 1,000 edges in memory: ten feeders with 99 edges each, in two groups. */
import type { EdgesViewOptions } from '../../../src/sites/status/edges-view.ts'
import { MemoryTree } from '../../server/edges/memory-tree.ts'
import { answerAsGateway, type LightState } from './light-edges.ts'

export const NAMES = Array.from({ length: 1_000 }, (_, at) => `e${String(at).padStart(3, '0')}`)

const regionOf = (node: string): string => (node < 'e500' ? 'eu' : 'us')

export function thousandEdges(version = '1.2.0') {
  const tree = new MemoryTree()
  /** how an edge differs from the others */
  const states = new Map<string, Partial<LightState>>()
  const groups = {
    groupsOf: (node: string) => (node.startsWith('e') ? [regionOf(node)] : []),
    labelsOf: (node: string) => ({ region: regionOf(node) }),
    membershipOf: () => ({}),
  }
  const roster: EdgesViewOptions['roster'] = {
    size: NAMES.length,
    get(name) {
      const address = name.endsWith('00') ? `${name}.example:8187` : null
      return NAMES.includes(name) ? { name, key: '', token: '', address, joinedAt: 1.8e12 } : null
    },
  }
  const join = (name: string, parent: string | null) => {
    const own = tree.add(name, parent)
    const state = () => ({ index: 7, version, ...states.get(name) })
    return { tree: own, ...answerAsGateway(name, own, state, { roster, groups }) }
  }
  const member = join('node0', null)
  const edges = new Map(
    NAMES.map(name => [name, join(name, name.endsWith('00') ? 'node0' : `${name.slice(0, 2)}00`)]),
  )
  return { off: tree.off, states, member, edges, roster, groups }
}
