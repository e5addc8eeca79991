package fair

// Each pool limits an owner to a multiple of what is still free. Busy owners then converge on equal parts, and some is
// always left for a newcomer, without a list of active owners. Network switches share their buffers in the same way,
// which is known as a dynamic threshold. The pools differ in the multiple, which was measured for each.

// TenantFactor is the multiple for a tenant or a kind at the gate. A single one can get three quarters.
const TenantFactor = 3

// Exceeds reports whether an owner holds something, and at least factor times what is free.
func Exceeds[N int | int64](held, free N, factor float64) bool {
	return held > 0 && float64(held) >= factor*float64(free)
}

// Allows reports whether an owner may take more of a pool. The owner holds held, and all owners together hold
// used. An owner may hold up to twice what is free, so one owner gets two thirds of the limit, two get two fifths
// each.
func Allows(held, used, limit int64) bool { return held/2 < limit-used }
