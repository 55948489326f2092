// Types of the imports that bring none: templates, and the parts of Alpine and noVNC that the panel uses.

declare module "*.html" {
  const html: string;
  export default html;
}

declare module "@alpinejs/csp" {
  interface Utilities {
    effect(run: () => void): void;
    cleanup(run: () => void): void;
    evaluateLater<T>(expression: string): (receive: (value: T) => void) => void;
  }
  const Alpine: {
    reactive<T extends object>(value: T): T;
    raw<T>(value: T): T;
    effect(run: () => void): object;
    release(effect: object): void;
    directive(name: string, setUp: (el: HTMLElement, attribute: { expression: string }, use: Utilities) => void): void;
    addScopeToNode(el: Element, scope: object): void;
    mutateDom(run: () => void): void;
    initTree(el: Element): void;
    destroyTree(el: Element): void;
    start(): void;
  };
  export default Alpine;
}

declare module "@novnc/novnc" {
  export default class RFB extends EventTarget {
    constructor(target: Element, channel: WebSocket);
    scaleViewport: boolean;
    background: string;
    focus(): void;
    sendCtrlAltDel(): void;
    sendKey(keysym: number, code: string | null, isDown?: boolean): void;
  }
}
