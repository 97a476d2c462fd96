package imagefeed

import (
	"cmp"
	"slices"

	"github.com/gofsdp/gofsdp/internal/data"
	"github.com/gofsdp/gofsdp/internal/data/pack"
)

// Groups assigns each target in some packs to one of the images before it, so that the questions about an
// image count as one observation. Of several images it takes the rarest, and so not a legend that all rows have.
type Groups struct {
	Images  []data.Image // in the packs, without one that nearly all targets follow
	Targets []int        // by group

	set     *pack.Dataset
	table   *data.ImageTable
	pack    pack.Pack
	follows map[int32]int // targets, by the first id of an image before them
	group   map[int32]int // by first id
}

// NewGroups reads the first epoch's packs of a held-out set.
func NewGroups(set *pack.Dataset, packs []pack.PackRef, table *data.ImageTable) *Groups {
	g := &Groups{set: set, table: table, pack: set.NewPack(), follows: map[int32]int{}, group: map[int32]int{}}
	total := 0
	g.eachTarget(packs, func(_ int, images []data.Image) {
		total++
		for _, m := range images {
			if g.follows[m.FirstID]++; g.follows[m.FirstID] == 1 {
				g.Images = append(g.Images, m)
			}
		}
	})
	g.eachTarget(packs, func(_ int, images []data.Image) {
		id := g.rarest(images)
		if _, known := g.group[id]; !known {
			g.group[id], g.Targets = len(g.Targets), append(g.Targets, 0)
		}
		g.Targets[g.group[id]]++
	})
	// Replacing such an image would raise any model's loss.
	g.Images = slices.DeleteFunc(g.Images, func(m data.Image) bool {
		_, isGroup := g.group[m.FirstID]
		return !isGroup && 2*g.follows[m.FirstID] > total
	})
	return g
}

func (g *Groups) rarest(images []data.Image) int32 {
	return slices.MinFunc(images, func(a, b data.Image) int {
		return cmp.Or(g.follows[a.FirstID]-g.follows[b.FirstID], cmp.Compare(a.FirstID, b.FirstID))
	}).FirstID
}

// Add adds the losses of a micro-batch's rows to their groups' sums.
func (g *Groups) Add(sums []float64, packs []pack.PackRef, losses []float32) {
	g.eachTarget(packs, func(row int, images []data.Image) { sums[g.group[g.rarest(images)]] += float64(losses[row]) })
}

// eachTarget visits the rows that have a target after an image. Those of rejected answers do not count.
func (g *Groups) eachTarget(packs []pack.PackRef, visit func(row int, images []data.Image)) {
	for seq, ref := range packs {
		g.set.Read(ref.Epoch, ref.Pack, g.pack)
		if g.set.HasPairs() {
			for _, p := range g.set.AppendPairs(nil, ref.Epoch, ref.Pack) {
				for row := p.Branch; row < p.End; row++ {
					g.pack.Targets[row] = pack.Masked
				}
			}
		}
		var images []data.Image
		var depths []int32
		for row, id := range g.pack.IDs {
			kept, _ := slices.BinarySearch(depths, g.pack.Pos[row])
			images, depths = images[:kept], depths[:kept]
			if m, ok := g.table.Find(id); ok && id == m.FirstID {
				images, depths = append(images, m), append(depths, g.pack.Pos[row])
			}
			if len(images) > 0 && g.pack.Targets[row] != pack.Masked {
				visit(seq*len(g.pack.IDs)+row, images)
			}
		}
	}
}
