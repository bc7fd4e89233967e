import { createContext } from 'react';

/** The project that the actions inside a page apply to. Each dialog names it in its title. */
export const ProjectContext = createContext<string | null | undefined>(undefined);
