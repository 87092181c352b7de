/**
 * How the short form stores states and commands: CBOR (RFC 8949) with tags of IANA's registry. What is stored must stay
 * readable, and nodes compare hashes of it, so the bytes for a value never change.
 *
 * A restored value must behave like the original. So all entries keep their order, and two references to one object stay
 * one object. Whatever would come back changed is refused.
 */

/** Major types, shifted to their place in the first byte. */
export const UNSIGNED = 0x00
export const NEGATIVE = 0x20
export const BYTES = 0x40
export const TEXT = 0x60
export const ARRAY = 0x80
export const MAP = 0xa0
export const TAG = 0xc0

/** The largest number or length that fits into the first byte. */
export const SHORT_MAX = 23

export const FALSE = 0xf4
export const TRUE = 0xf5
export const NULL = 0xf6
export const UNDEFINED = 0xf7
export const FLOAT64 = 0xfb

/** The content is the seconds since 1970, or NaN for an invalid date. */
export const TAG_DATE = 1
export const TAG_BIGINT = 2
export const TAG_NEGATIVE_BIGINT = 3
/** The content is `[name, content]`, with one of the names below. */
export const TAG_NAMED = 27
/** An object to which later ones refer, by its number among those with this tag. */
export const TAG_SHARED = 28
export const TAG_REFERENCE = 29
export const TAG_SET = 258
/** A `Map`. A CBOR map without the tag is a plain object. */
export const TAG_MAP = 259

export const NAMED_BUFFER = 'Buffer'
/** An object without a prototype, as `Object.groupBy` returns. */
export const NAMED_DICTIONARY = 'Dictionary'
/** A string with a lone surrogate, which UTF-8 cannot express. */
export const NAMED_UTF16 = 'UTF-16LE'
