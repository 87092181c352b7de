/**
 * Declares the types of the parts of node-forge with which `containers.ts` reads PKCS #7 and PKCS
 * #12. The library represents bytes as Latin-1 strings.
 */
declare module 'node-forge' {
  namespace forge {
    export interface Asn1 {
      readonly tagClass: number
      readonly type: number
      readonly constructed?: boolean
      readonly composed?: boolean
      readonly value: string | readonly Asn1[]
    }
    export interface ParsedCertificate {
      readonly tbsCertificate: Asn1
      readonly signature: string
    }
    export interface Bag {
      readonly type: string
      /** `key` and `cert` are set only for RSA. Other key types have `asn1`. */
      readonly key?: object | null
      readonly cert?: ParsedCertificate | null
      readonly asn1?: Asn1
    }
  }
  const forge: {
    readonly asn1: {
      fromDer(
        bytes: string,
        options: { decodeBitStrings: boolean; parseAllBytes: boolean },
      ): forge.Asn1
      toDer(value: forge.Asn1): { getBytes(): string }
      derToOid(bytes: string): string
    }
    readonly pki: {
      privateKeyToPem(key: object): string
    }
    readonly pkcs12: {
      pkcs12FromAsn1(
        value: forge.Asn1,
        isStrict: boolean,
        password: string,
      ): { readonly safeContents: readonly { readonly safeBags: readonly forge.Bag[] }[] }
    }
  }
  export = forge
}
