import type { ComponentType } from 'react';
import type { Access } from '@/api/session';
import type { Pair } from '@/i18n';

/** A page with its own address. */
export interface PageRoute {
  /** A React Router pattern, such as `/tasks/:id`. */
  path: string;
  /** Its name in the menu. A page without one is reached by links. */
  label?: Pair;
  /** Whether the user may open it. Otherwise it is left out of the menu, and its address shows why. */
  allowed: (access: Access) => boolean;
  /** Whether the menu lists it for a user who may open it. By default it does. */
  isListed?: (access: Access) => boolean;
  component: ComponentType;
}

/** An entry of the main menu. Each folder of `features` exports one from its `section.ts`. */
export interface Section {
  label: Pair;
  icon: ComponentType<{ 'aria-hidden': boolean }>;
  pages: PageRoute[];
}
