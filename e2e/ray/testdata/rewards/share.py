from mean import mean


def share_below(ids, limit):
    return mean([i < limit for i in ids])
