// Declares the types of the inner modules of `acme-client` that `acme.ts` imports. The package has
// types only for its entry point, which is avoided because it loads all of node-forge.

declare module 'acme-client/src/http.js' {
  namespace HttpClient {
    interface Response<Body = unknown> {
      readonly status: number
      readonly headers: Partial<
        Record<'location' | 'link' | 'date' | 'retry-after' | 'replay-nonce', string>
      >
      readonly data: Body
    }
  }

  class HttpClient {
    constructor(directory: string, key: string)
    request(url: string, method: string, options?: object): Promise<HttpClient.Response>
    getDirectory(): Promise<unknown>
    getJwk(): object
    /** Signs a request. Without `kid`, the header carries the public key. */
    createSignedBody(
      url: string,
      payload: object | null,
      header?: { nonce: string; kid: string | null },
    ): object
    createSignedHmacBody(key: string, url: string, payload: object, header: { kid: string }): object
  }
  export = HttpClient
}

declare module 'acme-client/src/axios.js' {
  const axios: typeof import('acme-client').axios
  export = axios
}

declare module 'acme-client/src/crypto/index.js' {
  const crypto: typeof import('acme-client').crypto
  export = crypto
}
