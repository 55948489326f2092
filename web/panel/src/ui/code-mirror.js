// CodeMirror for YAML, with the server's notes under their lines. It lives in a shadow root: there it uses adopted style
// sheets, which the Content-Security-Policy allows, instead of a style element.
import { defaultKeymap, history, historyKeymap } from "@codemirror/commands";
import { yaml } from "@codemirror/lang-yaml";
import { HighlightStyle, syntaxHighlighting } from "@codemirror/language";
import { StateEffect, StateField } from "@codemirror/state";
import { Decoration, EditorView, keymap, lineNumbers, placeholder, WidgetType } from "@codemirror/view";
import { tags } from "@lezer/highlight";
import { element } from "./render.js";

/** @typedef {import("../logic/notes.js").Note} Note */

const THEME = EditorView.theme({
  "&.cm-focused": { outline: "none" },
  ".cm-scroller": { font: "1em/1.43 var(--mono)" },
  ".cm-content": { minHeight: "11rem", padding: "var(--s2) 0", caretColor: "var(--ink)" },
  ".cm-gutters": { background: "none", border: "none", color: "var(--soft)", paddingLeft: "var(--s3)" },
  ".cm-placeholder": { color: "var(--soft)" },
  ".error": { background: "var(--bad-wash)" },
  ".warning": { background: "var(--warn-wash)" },
  ".note": {
    display: "flex",
    gap: "var(--s3)",
    alignItems: "center",
    padding: "var(--s2) 6px",
    fontFamily: "var(--sans)",
  },
  ".note code": { fontFamily: "var(--mono)" },
  ".note button": {
    flex: "none",
    marginLeft: "auto",
    padding: "var(--s1) var(--s2)",
    border: "1px solid var(--edge)",
    borderRadius: "var(--round)",
    background: "var(--paper)",
    color: "inherit",
    font: "500 var(--small) var(--sans)",
    cursor: "pointer",
  },
});

const COLOURS = HighlightStyle.define([
  { tag: tags.propertyName, color: "var(--plum)" },
  { tag: tags.comment, color: "var(--soft)" },
]);

class NoteWidget extends WidgetType {
  /** @param {Note} note */
  constructor(note) {
    super();
    this.note = note;
  }

  /** @param {EditorView} editor */
  toDOM(editor) {
    const { isError, message, fix } = this.note;
    const parts = message.split("`").map((part, index) => (index % 2 ? element("code", "", part) : part));
    const text = element("span", "", element("b", "", isError ? "Error: " : "Warning: "), ...parts);
    const row = element("div", `note ${isError ? "error" : "warning"}`, text);
    if (!fix) return row;
    const button = element("button", "", "Correct it");
    button.onclick = () => {
      const line = editor.state.doc.lineAt(editor.posAtDOM(row));
      const at = line.text.indexOf(fix.from);
      if (at >= 0)
        editor.dispatch({ changes: { from: line.from + at, to: line.from + at + fix.from.length, insert: fix.to } });
      editor.focus();
    };
    row.append(button);
    return row;
  }
}

/** @type {import("@codemirror/state").StateEffectType<Note[]>} */
const newNotes = StateEffect.define();

/** @param {Note[]} notes @param {import("@codemirror/state").Text} doc */
function decorate(notes, doc) {
  const ranges = notes.flatMap((note) => {
    const line = doc.line(Math.max(1, Math.min(note.line ?? 1, doc.lines)));
    return [
      Decoration.line({ class: note.isError ? "error" : "warning" }).range(line.from),
      Decoration.widget({ widget: new NoteWidget(note), block: true, side: 1 }).range(line.to),
    ];
  });
  return Decoration.set(ranges, true);
}

const NOTES = StateField.define({
  create: () => Decoration.none,
  update(decorations, { effects, changes, newDoc }) {
    const effect = effects.find((candidate) => candidate.is(newNotes));
    return effect ? decorate(effect.value, newDoc) : decorations.map(changes);
  },
  provide: (field) => EditorView.decorations.from(field),
});

/** Tab is not bound, so that it leaves the editor. @param {HTMLElement} host @param {string} text @param {(text: string) => void} onChange */
export function createEditor(host, text, onChange) {
  const root = host.attachShadow({ mode: "open" });
  const editor = new EditorView({
    doc: text,
    root,
    parent: root,
    extensions: [
      lineNumbers(),
      history(),
      keymap.of([...defaultKeymap, ...historyKeymap]),
      yaml(),
      syntaxHighlighting(COLOURS),
      placeholder("#cloud-config"),
      THEME,
      NOTES,
      EditorView.lineWrapping,
      EditorView.contentAttributes.of({ "aria-label": "Cloud-config" }),
      EditorView.updateListener.of((update) => update.docChanged && onChange(update.state.doc.toString())),
    ],
  });
  return {
    /** @param {string} next */
    setText(next) {
      const { doc } = editor.state;
      if (!doc.eq(editor.state.toText(next))) editor.dispatch({ changes: { from: 0, to: doc.length, insert: next } });
    },
    /** @param {Note[]} notes */
    setNotes: (notes) => editor.dispatch({ effects: newNotes.of(notes) }),
    destroy: () => editor.destroy(),
  };
}
