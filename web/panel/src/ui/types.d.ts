// The descriptions from which the shared components are rendered. All texts in them are shown as text, never as markup.

/** A piece of text with an optional link, state shape or usage bar. Missing values are shown as a dash. */
type Cell = string | number | undefined | Piece | Cell[];

interface Piece {
  text?: string;
  href?: string;
  /** The link opens in a new tab. */
  isExternal?: boolean;
  /** The shape of a state: `running`, `off`, `busy`, `paused`, `warn`, `silent` or `failed`. */
  shape?: string;
  /** Fractions from 0 to 1. */
  bar?: { used?: number; allocated?: number };
  class?: string;
}

/** Something that a button does. */
interface Action {
  label: string;
  /** The name for screen readers, if the label alone is ambiguous. */
  name?: string;
  /** Why it is not possible now. */
  reason?: string;
  risk?: boolean;
  run(): unknown;
}

/** One input. */
interface Part {
  label: string;
  kind?: "text" | "number" | "time" | "lines" | "select" | "check" | "file" | "password";
  /** A ticked box has the value `yes`. */
  value?: string;
  /** For a text, these are suggestions. */
  options?: { value: string; label: string }[];
  placeholder?: string;
  isMultiple?: boolean;
  /** Within a field of several parts, its label is visible. */
  isCaptioned?: boolean;
}

/** Shows one text as several inputs. */
interface Split {
  values(text: string): string[];
  parts(values: string[]): Part[];
  join(values: string[]): string;
}

interface Field extends Part {
  name: string;
  /** The option of waifuctl for it, if that has another name. */
  option?: string;
  hint?: string;
  /** It takes the place of the hint. */
  caution?: string;
  required?: boolean;
  split?: Split;
  /** The title under which it is folded away at first. */
  group?: string;
  /** It is in the group "More settings". */
  isRare?: boolean;
  /** If this changes, the field is drawn anew. */
  key?: string;
}

interface Dialog {
  title: string;
  text?: string;
  problem?: Problem;
  lines?: [Cell, Cell][];
  /** The lines are titles with long texts. */
  isPlan?: boolean;
  fields?: Field[];
  /** The command of waifuctl that does the same. Remedies then name the fields instead. */
  command?: string;
  /** Texts to copy, each with a noun for its button. */
  copies?: { what: string; text: string }[];
  qr?: string;
  /** An image, and its text for screen readers. */
  picture?: { source: string; text: string };
  /** A button that leaves the dialog open. */
  action?: Action;
  menu?(): Action[];
  /** What the user must type first. Only for actions that destroy data. */
  confirm?: string;
  submit?: string;
  cancel?: string;
  risk?: boolean;
  /** True if `run` uses the queue, which then reports a failure even after the dialog was closed. */
  isQueued?: boolean;
  closed?(): void;
  /** In place of `run`: the first submit shows what would change, and the second one does it. */
  review?(form: FormData): Promise<Review>;
  /** The dialog stays open and shows the problem if this fails. */
  run?(values: Record<string, string>, form: FormData): unknown;
}

/** What a form would change, and the function that changes it. */
interface Review {
  lines: [Cell, Cell][];
  risk: boolean;
  run(): unknown;
}

/** Ties timers, watchers and listeners to a view, so that they end with it. */
interface Life {
  root: HTMLElement;
  signal: AbortSignal;
  /** Calls `run` soon, and again whenever the result of `read` changes. */
  watch<T>(read: () => T, run: (value: T) => void): void;
  every(milliseconds: number, run: () => void): void;
}

/** An Alpine template, and the function that creates the names which the template can use. */
interface View {
  html: string;
  create(life: Life): object;
}
