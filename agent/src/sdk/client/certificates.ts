/** `client.certificates` */
import type { Bodies, Replies } from './api-types.ts'
import type { Call, OperationOptions } from './operations.ts'

export type Certificate = Replies['GET /v1/certificates']['certificates'][number]
export type CertificateOrder = Bodies['POST /v1/certificates/issue']

export class Certificates {
  readonly #call: Call

  constructor(call: Call) {
    this.#call = call
  }

  async list(options: OperationOptions = {}): Promise<readonly Certificate[]> {
    return (await this.#call('GET /v1/certificates', {}, options)).certificates
  }

  /** Has a certificate ordered and renewed in the background. `list` shows how that goes. */
  issue(
    json: CertificateOrder,
    options: OperationOptions = {},
  ): Promise<Replies['POST /v1/certificates/issue']> {
    return this.#call('POST /v1/certificates/issue', { json }, options)
  }

  /** @param pem the certificate, its intermediates and its private key */
  import(
    pem: string,
    options: OperationOptions = {},
  ): Promise<Replies['POST /v1/certificates/import']> {
    return this.#call('POST /v1/certificates/import', { json: { pem } }, options)
  }

  renew(
    name: string,
    options: OperationOptions = {},
  ): Promise<Replies['POST /v1/certificates/renew']> {
    return this.#call('POST /v1/certificates/renew', { json: { name } }, options)
  }

  remove(
    name: string,
    options: OperationOptions = {},
  ): Promise<Replies['POST /v1/certificates/remove']> {
    return this.#call('POST /v1/certificates/remove', { json: { name } }, options)
  }
}
