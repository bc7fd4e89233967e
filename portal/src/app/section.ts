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
  /** Whether the menu lists it for a user who may open it. By default its section decides. */
  isListed?: (access: Access) => boolean;
  component: ComponentType;
}

/** An entry of the main menu. Each folder of `features` exports its own from its `section.ts`. */
export interface Section {
  label: Pair;
  icon: ComponentType<{ 'aria-hidden': boolean }>;
  /** Only the region's staff get it in their menu. Others reach its pages by links. */
  isForStaff?: boolean;
  pages: PageRoute[];
}
