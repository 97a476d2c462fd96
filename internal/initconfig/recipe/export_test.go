package recipe

import "github.com/gofsdp/gofsdp/config/trainerkeys"

// Given returns the recipe's trainer, its objective, and the keys that it gives.
func (r *Recipe) Given() (*trainerkeys.Trainer, trainerkeys.Scope, []string) {
	return r.trainer, r.scopes[0], r.order
}
