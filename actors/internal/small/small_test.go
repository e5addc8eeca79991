package small

import (
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
)

func TestSmallContainersAgainstModels(t *testing.T) {
	t.Parallel()
	seed := rand.Uint64()
	t.Log("seed", seed)
	random := rand.New(rand.NewPCG(seed, 0))
	var (
		q     Queue[int]
		queue []int
		m     Map[int, int]
		model = map[int]int{}
	)
	for i := range 20_000 {
		if grow := i/2000%2 == 0; len(queue) == 0 || random.IntN(3) > 0 == grow {
			q.Push(i)
			queue = append(queue, i)
		} else if got, want := q.Pop(), Shift(&queue); got != want || q.Len() != len(queue) {
			t.Fatalf("step %d: popped %d, want %d; %d are left, want %d", i, got, want, q.Len(), len(queue))
		}
		if key := random.IntN(4); random.IntN(2) == 0 {
			m.Set(key, i)
			model[key] = i
		} else {
			m.Delete(key)
			delete(model, key)
		}
		if key := random.IntN(4); m.Get(key) != model[key] || m.Len() != len(model) || !slices.Equal(slices.Sorted(m.Values()), slices.Sorted(maps.Values(model))) {
			t.Fatalf("step %d: map %+v, want %v", i, m, model)
		}
	}
}
