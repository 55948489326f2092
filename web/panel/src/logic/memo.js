// Caches a computation. Alpine evaluates a getter again for every binding that uses it.

/**
 * Returns a function that computes its result again only when one of the inputs has changed.
 * @template {readonly unknown[] | []} Inputs @template Result
 * @param {() => Inputs} inputs @param {(...inputs: NoInfer<Inputs>) => Result} compute @returns {() => Result}
 */
export function memo(inputs, compute) {
  /** @type {{inputs: Inputs, result: Result} | undefined} */
  let last;
  return () => {
    const now = inputs();
    if (!last || last.inputs.some((input, index) => input !== now[index]))
      last = { inputs: now, result: compute(...now) };
    return last.result;
  };
}
