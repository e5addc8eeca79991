package actors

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
		q     fifo[int]
		queue []int
		m     smallMap[int, int]
		model = map[int]int{}
	)
	for i := range 20_000 {
		if grow := i/2000%2 == 0; len(queue) == 0 || random.IntN(3) > 0 == grow {
			q.push(i)
			queue = append(queue, i)
		} else if got, want := q.pop(), shift(&queue); got != want || q.len() != len(queue) {
			t.Fatalf("step %d: popped %d, want %d; %d are left, want %d", i, got, want, q.len(), len(queue))
		}
		if key := random.IntN(4); random.IntN(2) == 0 {
			m.set(key, i)
			model[key] = i
		} else {
			m.delete(key)
			delete(model, key)
		}
		if key := random.IntN(4); m.get(key) != model[key] || m.len() != len(model) || !slices.Equal(slices.Sorted(m.values()), slices.Sorted(maps.Values(model))) {
			t.Fatalf("step %d: map %+v, want %v", i, m, model)
		}
	}
}
