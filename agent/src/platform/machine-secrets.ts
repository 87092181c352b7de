/**
 * The variables of `machine deploy --env-file`, as they are stored at `machine-secrets/NAME`.
 *
 *     a key of the key file ─decrypts─► the secrets' own key ─decrypts─► the variables
 *
 * The site manager treats their own key like the private key of a certificate: it shares it with edges, and encrypts it again in a
 * rotation. Changed variables get a new key.
 */
import { Records } from './records.ts'

export interface MachineSecrets {
  /** The id of their own key. */
  readonly id: string
  /** JSON. */
  readonly encryptedEnv: string
  /** The id of the key in the key file. */
  readonly keyFileId: string
  readonly encryptedKey: string
}

export const MACHINE_SECRETS: Records<MachineSecrets> = new Records('machine-secrets/')

/** The secrets' own key, or why an edge lacks it: the leader has not shared it yet, or no site of the edge needs the state machine. */
export type SharedKey = { readonly line: string } | 'coming' | 'withheld'
