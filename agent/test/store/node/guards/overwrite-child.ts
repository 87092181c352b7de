/**
 * `overwrite-child.ts <directory>`: a node has three committed and applied entries. A leader of a
 * later term sends other entries from the second one on. Prints the `Result` as JSON.
 */
import { asLogIndex, asNodeId, asTerm } from '../../../../src/raft/types.ts'
import { leadWith, runScenario } from './scenario.ts'

const prev = { index: asLogIndex(1), term: asTerm(1) }
const end = await runScenario((network, fatal) =>
  leadWith(network, fatal, { leader: asNodeId('c'), term: 2, value: 'new', prev }),
)
process.stdout.write(`${JSON.stringify(end)}\n`)
