/**
 * Implements `cert add --from-key KEY` in the agent. KEY is a key of the key-value store (a "store
 * key"). Its value is a "name list": each line, or each element of a JSON array, has the host names
 * of one certificate.
 *
 *     shop.example www.shop.example
 *     blog.example   # a comment
 *
 * The member that orders certificates reads the lists, requests certificates for new lines, and
 * stops renewing those whose lines are gone.
 *
 * In a certificate's record, `wanted` says what to order and which list has asked for it. `issued`
 * is the current certificate. Either may be null.
 */
import { isDeepStrictEqual } from 'node:util'
import { decodeText } from '../../lib/os/files.ts'
import { messageOf } from '../../lib/pure/error-message.ts'
import type { Operation } from '../../store/api/kv/transaction.ts'
import { hostNames } from '../model/host-names.ts'
import { emptyCertificate, renewalTime, withWanted } from './schedule.ts'
import {
  CERTIFICATES_MAX,
  type Certificate,
  type CertificateStore,
  type NameList,
  put,
  type State,
  type WantedCertificate,
} from './store.ts'

/** The maximum number of records in one write. */
const CHANGES_MAX = 20
const FAULTS_MAX = 10

export interface ParsedNameList {
  /** The names of each certificate, by its first name. */
  readonly names: ReadonlyMap<string, readonly string[]>
  /** What is wrong with the list, in words for the operator. */
  readonly faults: readonly string[]
}

/** Decides whether a store key is protected well enough to be used as a name list. */
export interface KeyTrust {
  /**
   * Whether a request without a token may write this key.
   * @throws while the tokens cannot be read
   */
  isOpen(key: string): boolean
}

/** An untrusted key is not read. Its cache entry has this value in place of a modify index. */
const UNTRUSTED = -1

/** Returns why the key must not be used as a name list, or null if it may be used. */
export function whyUntrusted(trust: KeyTrust, key: string): string | null {
  if (!trust.isOpen(key)) return null
  return 'anybody may write this store key, so no certificates are ordered for the names in it. Take that right away with "raft-nginx acl set anonymous", or follow another key'
}

export class NameLists {
  readonly #trust: KeyTrust
  readonly #store: CertificateStore
  /** The parsed lists by store key, each with the modify index at which it was read. */
  readonly #parsed = new Map<string, ParsedNameList & { readonly index: number }>()
  /** The last state that needed no changes. */
  #upToDateState: State | null = null

  constructor(store: CertificateStore, trust: KeyTrust) {
    this.#trust = trust
    this.#store = store
  }

  /** Reads the keys that have changed. */
  async refresh({ lists }: State): Promise<void> {
    for (const key of lists.keys()) {
      const entry = await this.#store.row(key)
      const whyRefused = whyUntrusted(this.#trust, key)
      const index = whyRefused === null ? (entry?.modifyIndex ?? 0) : UNTRUSTED
      if (this.#parsed.get(key)?.index === index) continue

      const parsed =
        entry === null || whyRefused !== null
          ? unreadableList(whyRefused ?? 'there is no such key')
          : parseNameList(entry.value)
      this.#parsed.set(key, { ...parsed, index })
      this.#upToDateState = null
    }
  }

  /** Returns what is wrong with a list, for `cert list`. */
  faultsOf(key: string, { certificates }: State): readonly string[] {
    const { names, faults } = this.#parsed.get(key) ?? unreadableList('it has not been read yet')
    const exceedsLimit =
      certificates.size >= CERTIFICATES_MAX &&
      [...names.keys()].some(name => !certificates.has(name))
    return exceedsLimit
      ? [...faults, `a cluster has at most ${CERTIFICATES_MAX} certificates`]
      : faults
  }

  /** Returns the next writes that bring the certificates in line with the lists. */
  changes(state: State): Operation[] {
    if (state === this.#upToDateState) return []

    // A certificate whose line was removed from its list is no longer renewed, but is still served.
    // Its record is deleted only if the certificate was never issued.
    const dropped = [...state.certificates.values()]
      .filter(certificate => this.#isDropped(certificate, state))
      .map(({ name, issued }) =>
        put('certificates', name, issued && { ...emptyCertificate(name), issued }),
      )

    let room = CERTIFICATES_MAX - state.certificates.size
    const added = [...state.lists.values()]
      .flatMap(list => this.#changedCertificatesOf(list, state))
      .filter(({ name }) => state.certificates.has(name) || room-- > 0)
      .map(certificate => put('certificates', certificate.name, certificate))

    if (dropped.length + added.length === 0) this.#upToDateState = state
    return [...dropped, ...added].slice(0, CHANGES_MAX)
  }

  /**
   * Whether the certificate's name has been removed from the list that requested the certificate.
   * The result is false while the list has an invalid line, because the name may be on that line.
   */
  #isDropped({ name, wanted }: Certificate, { lists }: State): boolean {
    if (!wanted?.list) return false
    const parsed = this.#parsed.get(wanted.list)
    return !lists.has(wanted.list) || (parsed?.faults.length === 0 && !parsed.names.has(name))
  }

  /**
   * Returns the records that a list adds or changes. It skips the certificates that an operator, a
   * site or another list has requested.
   */
  #changedCertificatesOf({ key, settings }: NameList, { certificates }: State): Certificate[] {
    return [...(this.#parsed.get(key)?.names ?? [])].flatMap(([name, names]) => {
      const before = certificates.get(name) ?? emptyCertificate(name)
      const wanted = { names, settings, list: key }
      const hasOtherOwner = before.wanted !== null && before.wanted.list !== key
      if (hasOtherOwner || isDeepStrictEqual(before.wanted, wanted)) return []
      return before.wanted === null ? withFirstRequest(before, wanted) : withWanted(before, wanted)
    })
  }
}

export function parseNameList(value: Uint8Array): ParsedNameList {
  let lines: string[]
  try {
    const text = decodeText(value)
    lines = /^\s*\[/.test(text) ? JSON.parse(text).map(String) : text.split(/\r\n?|\n/)
  } catch (error) {
    return unreadableList(error instanceof SyntaxError ? 'it is not valid JSON' : messageOf(error))
  }

  const names = new Map<string, readonly string[]>()
  const faults: string[] = []
  for (const [lineIndex, line] of lines.entries()) {
    const words = line.replace(/#.*/, '').match(/[^\s,]+/g)
    if (words === null) continue
    // One name more than the limit of 100 is enough for the schema to refuse the line.
    const { data, error } = hostNames.safeParse(words.slice(0, 101))
    if (data === undefined) faults.push(`line ${lineIndex + 1}: ${error.issues[0]?.message}`)
    else names.set(data[0] ?? '', data)
    if (names.size + faults.length > CERTIFICATES_MAX) {
      return unreadableList(`it has more than ${CERTIFICATES_MAX} lines`)
    }
  }
  return { names, faults: faults.slice(0, FAULTS_MAX) }
}

/**
 * Applies a list's request to a record that is new, or is not being renewed. If the record still
 * has a certificate for these names, that certificate is kept until its usual renewal time.
 */
function withFirstRequest(before: Certificate, wanted: WantedCertificate): Certificate {
  const { issued } = before
  const covers = issued !== null && wanted.names.every(name => issued.names.includes(name))
  return { ...withWanted(before, wanted), orderAt: covers ? renewalTime(issued) : 0 }
}

function unreadableList(fault: string): ParsedNameList {
  return { names: new Map(), faults: [fault] }
}
