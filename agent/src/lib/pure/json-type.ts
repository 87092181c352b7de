/** The type of the JSON that a zod schema describes, so that a reply's type is written only once. */
export type Json<Schema extends { readonly _zod: { readonly output: unknown } }> = DeepReadonly<
  Schema['_zod']['output']
>

type DeepReadonly<Value> = Value extends object
  ? { readonly [Key in keyof Value]: DeepReadonly<Value[Key]> }
  : Value
