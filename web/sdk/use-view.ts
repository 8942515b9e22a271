/** Keeps a live view open while a React component is mounted. */

import { useEffect, useLayoutEffect, useState } from "react";
import type { View } from "./views/view.js";

/** React 18 warns of layout effects on a server. */
const useEarlyEffect = typeof window === "undefined" ? useEffect : useLayoutEffect;

/** Renders again when the view changes, and opens another when an input does. It never returns one of other inputs. */
export function useView<Opened extends View>(
  open: () => Opened | undefined,
  inputs: readonly unknown[],
): Opened | undefined {
  const [state, setState] = useState<{ inputs: readonly unknown[]; view: Opened | undefined }>();
  useEarlyEffect(() => {
    const view = open();
    const update = (): void => setState({ inputs, view });
    const stop = view?.on("change", update);
    update();
    return () => {
      stop?.();
      view?.close();
    };
  }, inputs);
  return state?.inputs.every((it, at) => it === inputs[at]) ? state.view : undefined;
}
