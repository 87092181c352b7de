/** Undo and rollback. Each shows first what it would do, or why it is refused. */

import type { JSX } from 'preact'
import { useRef } from 'preact/hooks'
import { parsedOrNull } from '../../src/lib/pure/parsed-or-null.ts'
import { withQuery } from '../../src/sdk/client/encoding.ts'
import type { Reverted, RollbackRequest } from '../../src/types/changes.ts'
import { parseMoment } from '../../src/types/moment.ts'
import { fieldsOf, optionsOf, type Section, type Values } from '../forms/fields.ts'
import { Form } from '../forms/form.tsx'
import { client, describeError, statusOf, writeJson } from '../lib/api.ts'
import { capitalize, commandWith, formatNumber } from '../lib/format.ts'
import { linkTo } from '../lib/location.ts'
import { receiptOf } from '../lib/receipt.ts'
import { ask, Confirm, type Done } from '../parts/actions.tsx'
import { Notice } from '../parts/basics.tsx'
import { Warnings } from '../parts/question.tsx'
import { Objects } from './objects.tsx'

/** Taking back a large import takes a while. */
const TIMEOUT_MS = 120_000

function Effect(reverted: Reverted): JSX.Element {
  const { objects, total, left } = reverted
  return (
    <div class="field">
      <Objects {...reverted} />
      {total > objects.length && <small>And {formatNumber(total - objects.length)} more.</small>}
      <Warnings lines={receiptOf(reverted).warnings} />
      {left.length > 0 && (
        <Notice tone="warn" title="This stays as it is">
          {left.map(line => (
            <p key={line}>{capitalize(line)}</p>
          ))}
        </Notice>
      )}
    </div>
  )
}

/** No finding refuses a preview, so that the dialog can show them with the difference. @param path with a query */
function previewOf(path: string, signal?: AbortSignal): Promise<Reverted> {
  return client().request('GET', `${path}&guards=true&strict=false&force=true`, {
    signal,
    timeoutMs: TIMEOUT_MS,
  })
}

async function revert(path: string, json: object, text: string): Promise<Done> {
  const { change, left } = await writeJson<Reverted>(
    'POST',
    `${path}?guards=true`,
    json,
    TIMEOUT_MS,
  )
  if (change === undefined) return { message: 'Nothing differs, so nothing was changed' }
  return { message: `${text}, as change ${change}`, warnings: left, undo: change }
}

export function undoChange(number: number): Promise<Done> {
  return revert('/v1/changes/undo', { change: number }, `Undid change ${number}`)
}

/** Leads to the new change. The dialog has shown already what stays as it is. */
function showChange({ message, undo }: Done): Done {
  if (undo) location.hash = linkTo('history', { change: String(undo) })
  return { message, undo: null }
}

/** @param firstError of an attempt without this dialog */
export async function askToUndo(number: number, firstError?: unknown): Promise<void> {
  const preview = await previewOf(`/v1/changes/undo?change=${number}`).catch((error: unknown) => {
    if (statusOf(error) !== 409) throw error
    return describeError(error)
  })
  const isRefused = typeof preview === 'string'
  ask(
    <Confirm
      title={isRefused ? `Change ${number} cannot be undone` : `Undo change ${number}?`}
      verb="Undo"
      {...(isRefused ? { refusal: 'Nothing was changed.' } : { takes: 'message' })}
      command={`raft-nginx undo ${number}`}
      firstError={firstError}
      run={() => undoChange(number).then(showChange)}
    >
      {isRefused ? (
        <Notice tone="bad" title={preview} />
      ) : (
        <>
          <p>This happens on all gateways at once, as a new change:</p>
          <Effect {...preview} />
        </>
      )}
    </Confirm>,
  )
}

const SECTIONS: readonly Section[] = [
  {
    fields: [
      {
        path: 'to',
        label: 'Back to',
        placeholder: '14:05',
        hint: 'A time such as 14:05, yesterday 14:05 or 2h ago, or the number of the last change that stays.',
        isRequired: true,
      },
      {
        path: 'withBans',
        label: 'Also undo the bans that programs have made since',
        input: 'check',
        flag: '--with-bans',
      },
    ],
  },
]

/** @throws if `to` is no time */
function requestOf({ to, withBans }: Values): RollbackRequest {
  const text = String(to)
  const moment = /^\d{1,15}$/.test(text)
    ? Number(text)
    : new Date(parseMoment(text, Date.now())).toISOString()
  return { to: moment, ...(withBans === true && { withBans }) }
}

/** It gives the time in UTC, since the shell may be in another zone than the browser. */
function commandOf(values: Values): string {
  const to = parsedOrNull(() => requestOf(values).to) ?? 'TIME'
  return commandWith('rollback', [], ['--to', String(to), ...optionsOf(fieldsOf(SECTIONS), values)])
}

export function RollbackForm({ to }: { readonly to: string }): JSX.Element {
  const shown = useRef<RollbackRequest>({ to: 0 })
  const preview = async (values: Values, signal?: AbortSignal): Promise<JSX.Element> => {
    const request = requestOf(values)
    const query = { ...request, withBans: request.withBans && 1 }
    const reverted = await previewOf(withQuery('/v1/changes/rollback', query), signal)
    if (!signal?.aborted) shown.current = { ...request, newest: reverted.newest }
    return <Effect {...reverted} />
  }
  const save = (): Promise<Done> =>
    revert('/v1/changes/rollback', shown.current, 'Rolled back').then(showChange)
  return (
    <Form
      title="Roll back"
      verb="Roll back"
      firstVerb="Show the difference"
      takes="message"
      sections={SECTIONS}
      initial={to === '' ? {} : { to }}
      command={commandOf}
      preview={preview}
      save={save}
    >
      <p class="muted">
        Sites, pools, rules and nginx files are restored, on all gateways at once. That is a new
        change, so you can undo it.
      </p>
    </Form>
  )
}
