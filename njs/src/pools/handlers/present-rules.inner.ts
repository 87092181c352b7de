import compareVersions from '../../rules/handlers/compare-versions.ts'
import { row } from '../../rules/memory.ts'

/**
 * A request sees the rules as they were when it began, and an upload may outlast all backends of that time.
 * This calls `read` with the rules as they are now.
 * @returns null if no rule has changed since
 */
export default function <Result>(r: NginxHTTPRequest, read: () => Result): Result | null {
  const variables = r.variables
  const versions = row('#versions')
  const before = variables.raft_behind
  if (versions === undefined || before === undefined) return null
  const now = compareVersions(variables, versions)
  if (now === '' || now === before) return null
  variables.raft_behind = now
  try {
    return read()
  } finally {
    variables.raft_behind = before
  }
}
