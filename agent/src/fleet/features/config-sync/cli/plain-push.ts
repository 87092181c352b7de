/**
 * The fallback of `config-sync push` for older agents, which keep no revisions of the nginx files.
 * It writes each changed file directly as a key of the store, in one `/v1/txn` transaction.
 */

import { randomUUID } from 'node:crypto'
import { answerError, type Client, jsonRequest } from '../../../../cli/client.ts'
import { failure } from '../../../../cli/command-error.ts'
import type { Edits } from '../revisions/files.ts'
import { filesTooLargeError, type StoredFiles } from './cluster.ts'

/** Maximum number of operations in a transaction. */
const OPERATIONS_MAX = 128

/**
 * Writes all edits, or none if a key has changed since it was read. `rows` are the keys as they
 * were read, and `edits` has each file's new content, or null to delete it.
 * @throws CommandError
 */
export async function writeKeys(
  client: Client,
  { prefix, rows }: StoredFiles,
  edits: Edits,
): Promise<void> {
  if (edits.size === 0) return
  if (edits.size > OPERATIONS_MAX) {
    throw failure(
      `${edits.size} changes are too many for one push: the limit is ${OPERATIONS_MAX}. Push the files in several parts. Each part must leave a valid nginx configuration`,
    )
  }
  const operations = [...edits].map(([name, value]) => ({
    KV: {
      Verb: value === null ? 'delete-cas' : 'cas',
      Key: prefix + name,
      Index: rows.find(({ key }) => key === prefix + name)?.modifyIndex ?? 0,
      Value: value?.toString('base64'),
    },
  }))
  const request = jsonRequest('PUT', '/v1/txn', operations)
  const headers = { ...request.headers, 'Idempotency-Key': randomUUID() }
  const answer = await client.send({ ...request, headers, repeatable: true })
  if (answer.status === 409) {
    throw failure(
      'another client has changed some of these keys at the same time; nothing was written, push again',
    )
  }
  if (answer.status === 413) throw filesTooLargeError()
  if (answer.status !== 200) throw answerError(answer)
}
